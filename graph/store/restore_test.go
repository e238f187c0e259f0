package store_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// newRestoreNode is like storetest.NewNode, but creates the shards for a restore.
func newRestoreNode(t testing.TB, inMemory bool, configure func(*store.Config)) *storetest.Node {
	t.Helper()
	return storetest.NewNode(t, inMemory, func(c *store.Config) {
		if configure != nil {
			configure(c)
		}
		c.Schema = graph.RestorePlaceholder()
	})
}

// restoreLike returns a new node with the settings of model, into which it has restored an archive.
func restoreLike(model *storetest.Node, a *testArchive, partBytes int) *storetest.Node {
	model.T.Helper()
	node := newRestoreNode(model.T, model.InMemory, func(c *store.Config) { *c = model.Config })
	commitRestore(node, stageRestore(node, a, partBytes))
	return node
}

// restoredSchema returns the schema to install with a backup that has the given schema.
func restoredSchema(node *storetest.Node, encoded []byte) []byte {
	s, err := graph.DecodeSchema(encoded)
	graphtest.Must(node.T, err)
	return node.Store.Meta().Schema().Restored(s, 1).Encode()
}

// beginRestore begins a restore of a backup with the given schema.
func beginRestore(node *storetest.Node, position graph.Position, schema []byte) (graph.UploadID, []graph.UploadShard) {
	node.T.Helper()
	shards, err := node.Store.Uploader.BeginRestore(context.Background(), position, restoredSchema(node, schema))
	graphtest.Must(node.T, err)
	return shards[0].UploadID, shards
}

// stageRestore stages an archive on all shards, in parts of about size bytes.
func stageRestore(node *storetest.Node, a *testArchive, size int) graph.UploadID {
	node.T.Helper()
	ctx := context.Background()
	schema, position, err := a.Schema()
	graphtest.Must(node.T, err)
	id, shards := beginRestore(node, position, schema)
	for _, s := range shards {
		var b backup.Builder
		part := uint64(0)
		send := func(last bool) {
			p := graph.UploadPart{Shard: s.Shard, Index: part, Last: last, Rows: b.Content}
			graphtest.Must(node.T, node.Store.Uploader.Stage(ctx, id, p))
			part, b = part+1, backup.Builder{}
		}
		graphtest.Must(node.T, a.Rows(s.First, s.Last, func(key, value []byte) error {
			b.Add(key, value)
			if len(b.Content) > size {
				send(false)
			}
			return nil
		}))
		send(true)
	}
	return id
}

// commitRestore commits a restore and waits until it has ended.
func commitRestore(node *storetest.Node, id graph.UploadID) {
	node.T.Helper()
	graphtest.Must(node.T, node.Store.Uploader.Commit(context.Background(), id, 0))
	waitForRestore(node, id, graph.UploadCommitted)
}

// waitForRestore waits until a restore has ended in all shards with the given outcome.
func waitForRestore(node *storetest.Node, id graph.UploadID, outcome graph.UploadPhase) {
	node.T.Helper()
	isPending := func(s graph.UploadShard) bool { return s.UploadID != id || s.Active || s.Phase != outcome }
	poll.UntilSuccess(node.T, "the restore has ended", func() error {
		shards, err := node.Store.Uploader.Status(context.Background(), graph.UploadRestore)
		graphtest.Must(node.T, err)
		if slices.ContainsFunc(shards, isPending) {
			return fmt.Errorf("got %+v", shards)
		}
		return nil
	})
}

// newPopulatedNode returns a node with packed and tree lists, a hidden vertex and counters.
func newPopulatedNode(t *testing.T) *storetest.Node {
	node := storetest.NewNode(t, true, nil)
	like, follow, published := node.EdgeType("like"), node.EdgeType("follow"), node.EdgeType("published")
	var ms []graph.Mutation
	for n := uint64(1); n <= 1500; n++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: n, Dst: 7, Time: int64(n)},
			graph.Mutation{Op: graph.OpAdd, Type: follow, Src: 1 + n%50, Dst: n, Time: 5})
	}
	ms[0].Props = mustProps(t)
	node.Mutate(append(ms, graph.Mutation{Op: graph.OpAdd, Type: published, Src: 3, Dst: 7})...)
	_, _, err := storetest.IncrBy(context.Background(), node.Store, []graph.CounterEdit{
		{
			Counter: graph.CounterRef{Key: "a key"}, Kind: counter.Add, Value: 5,
			ExpireAt: time.Now().Add(time.Hour).UnixMicro(),
		},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}, Kind: counter.Add, Value: 3},
		{Counter: graph.CounterRef{Key: "a debt"}, Kind: counter.Add, Value: -3},
	}, "a request")
	graphtest.Must(t, err)
	hide := func(v graph.Vertex) {
		_, err := storetest.VertexJob(context.Background(), node.Store,
			graph.JobRequest{Op: graph.VertexHide, Vertex: v})
		graphtest.Must(t, err)
	}
	hide(graph.Vertex{Type: 1, ID: 9})
	for j := (graph.VertexJob{}); j.State != graph.VertexHidden; time.Sleep(time.Millisecond) {
		j, err = storetest.VertexJob(context.Background(), node.Store,
			graph.JobRequest{Op: graph.VertexGet, Vertex: graph.Vertex{Type: 1, ID: 9}})
		graphtest.Must(t, err)
	}
	return node
}

// A backup is restored to a cluster with a different number of shards, which serves nothing until the commit.
func TestRestoreFillsAllShards(t *testing.T) {
	t.Parallel()
	a := verifiedArchive(t, takeBackup(newPopulatedNode(t), 1))
	node := newRestoreNode(t, testscale.Race, func(c *store.Config) { c.Shards = 3 })
	like := node.EdgeType("like")
	var ms []graph.Mutation
	for n := uint64(1); n <= 700; n++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: 1 + n%40, Dst: 1 + n, Time: 5})
	}

	id := stageRestore(node, a, 20<<10)
	node.Reopen()

	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, changesErr := node.Store.ChangeRows(t.Context(), graph.ChangesRequest{After: graph.ChangesNow})
	_, readErr := storetest.HasEdges(ctx, node.Store, graph.ReadOptions{}, like,
		[]uint64{1}, []uint64{7}, make([]bool, 1))
	if readyErr := node.Store.Ready(); readErr == nil || changesErr == nil || readyErr == nil {
		t.Fatalf("before the commit, a read returned %v, the change log %v and Ready %v; want errors",
			readErr, changesErr, readyErr)
	}

	commitRestore(node, id)
	if got, want := dumpContent(t, node.WrittenState()), dumpContent(t, a.store); got != want {
		t.Fatalf("restored:\n%.3000s\nin the backup:\n%.3000s", got, want)
	}
	node.Reopen() // The restored state must be durable.
	for i := range ms {
		ms[i].Src += 2000
	}
	node.Mutate(ms...)
	node.Check()
	if got := node.Counter(graph.CounterRef{
		Vertex: graph.Vertex{Type: 1, ID: 3}, Metric: metricID(node, 1, "likes_received"),
	}); got < 1400 {
		t.Fatalf("likes_received = %d, want at least 1400", got)
	}
	// A job that was running during the backup resumes after the restore.
	_, err := storetest.VertexJob(context.Background(), node.Store,
		graph.JobRequest{Op: graph.VertexHide, Vertex: graph.Vertex{Type: 2, ID: 7}})
	graphtest.Must(t, err)
	second := verifiedArchive(t, takeBackup(node, 2))
	node = restoreLike(node, second, 1<<20)
	waitForJobs(node)
	node.Check()
}

// A backup keeps tombstones and running clears, even if it is restored to other shards.
func TestRestoreKeepsTombstonesAndClears(t *testing.T) {
	t.Parallel()
	schema, err := graph.DecodeSchema([]byte(strings.Replace(string(graph.DefaultSchema().Encode()),
		`"name":"like",`, `"name":"like","conflicts":{"by_time":"1d"},`, 1)))
	graphtest.Must(t, err)
	source := storetest.NewNode(t, true, func(c *store.Config) { c.Schema, c.JobEdgesPerSecond = schema, 1 })
	like, old := source.EdgeType("like"), time.Now().Add(-time.Hour).UnixMicro()
	for note := range uint64(40) {
		source.Add(like, 1, note, old)
	}
	source.Delete(like, 2, 7)
	user := graph.Vertex{Type: 1, ID: 1}
	_, err = storetest.VertexJob(t.Context(), source.Store,
		graph.JobRequest{Op: graph.VertexClear, Vertex: user, Clear: graph.Clear{Type: like}})
	graphtest.Must(t, err)
	a := verifiedArchive(t, takeBackup(source, 1))

	node := newRestoreNode(t, true, func(c *store.Config) { c.Shards = 3 })
	commitRestore(node, stageRestore(node, a, 1<<20))
	waitForJobs(node)
	if node.Add(like, 1, 99, old) || node.Add(like, 2, 7, old) {
		t.Error("an old add succeeded after the restore, want it to lose against a tombstone")
	}
	if report := node.Check(); report.Edges != 0 {
		t.Errorf("got %d edges after the clear, want 0", report.Edges)
	}
}

func metricID(node *storetest.Node, v graph.VertexType, name string) graph.Metric {
	node.T.Helper()
	for _, def := range node.Store.Meta().Schema().Metrics(v) {
		if def.Name == name {
			return def.ID
		}
	}
	node.T.Fatalf("no metric %s", name)
	return 0
}

// waitForJobs waits until no vertex job is running.
func waitForJobs(node *storetest.Node) {
	node.T.Helper()
	poll.Until(node.T, "all jobs have finished", func() bool {
		jobs := 0
		for _, rep := range node.Store.Replicas.All() {
			v, err := rep.Views.Acquire()
			graphtest.Must(node.T, err)
			jobs += len(v.Jobs)
			v.Release()
		}
		return jobs == 0
	})
}

// A restore cannot be committed until every shard has its rows, and aborting it leaves no rows.
func TestIncompleteRestoreIsNotCommitted(t *testing.T) {
	t.Parallel()
	a := verifiedArchive(t, takeBackup(newPopulatedNode(t), 1))
	node := newRestoreNode(t, true, nil)
	ctx := context.Background()
	schema, position, err := a.Schema()
	graphtest.Must(t, err)
	before := dumpContent(t, node.WrittenState())
	id, _ := beginRestore(node, position, schema)
	graphtest.Must(t, node.Store.Uploader.Stage(ctx, id, graph.UploadPart{Last: true}))
	if err := node.Store.Uploader.Commit(ctx, id, 0); !errors.Is(err, graph.ErrRestore) {
		t.Fatalf("commit with one of four shards staged: got %v, want ErrRestore", err)
	}
	err = node.Store.Uploader.Stage(ctx, id, graph.UploadPart{Shard: 1, Index: 1, Last: true})
	if !errors.Is(err, graph.ErrRestore) {
		t.Fatalf("out-of-order part: got %v, want ErrRestore", err)
	}
	err = node.Store.Uploader.Stage(ctx, id, graph.UploadPart{Shard: 1, Last: true, Rows: []byte("these are no rows")})
	if !errors.Is(err, graph.ErrRestore) {
		t.Fatalf("malformed rows: got %v, want ErrRestore", err)
	}
	graphtest.Must(t, node.Store.Uploader.Abort(ctx, id))
	id = stageRestore(node, a, 1<<20)
	// One shard aborts while the first shard commits. All shards must delete their rows.
	node.Store.Uploader.Step(t, 3, codec.UploadOpAbort, id)
	node.Store.Uploader.Step(t, 0, codec.UploadOpPrepare, id)
	waitForRestore(node, id, graph.UploadAborted)
	if dumpContent(t, node.WrittenState()) != before || node.Store.Ready() == nil {
		t.Fatal("an aborted restore left rows behind or opened the shards")
	}

	commitRestore(node, stageRestore(node, a, 1<<20))
	node.Check()
}

// backupFiles stores backups in a directory.
type backupFiles struct {
	t    *testing.T
	path string
	dir  *backup.Repository
	rand *rand.Rand
}

func newBackupFiles(t *testing.T, r *rand.Rand) *backupFiles {
	s := &backupFiles{t: t, path: t.TempDir(), rand: r}
	var err error
	s.dir, err = backup.OpenDir(s.path, backup.Create)
	graphtest.Must(t, err)
	t.Cleanup(func() { graphtest.Must(t, s.dir.Close()) })
	return s
}

// roundTrip writes a backup to files and reads it back. In between, it corrupts random files and
// verifies that reading fails each time.
func (f *backupFiles) roundTrip(id uint64, shards []savedShard) []savedShard {
	f.t.Helper()
	m := &backup.Manifest{Name: backup.NameAt(time.Unix(int64(id), 0))}
	files := []string{m.Name}
	for _, sh := range shards {
		kept := backup.Shard{ID: sh.ID, FirstSlot: uint16(sh.First), LastSlot: uint16(sh.Last), Time: sh.Time}
		w := f.dir.NewShardWriter(&kept)
		for _, content := range sh.blocks {
			b := backup.Block{Digest: backup.DigestOf(content), Bytes: len(content)}
			graphtest.Must(f.t, w.Add(f.t.Context(), b, content))
			files = append(files, filepath.Join("blocks", b.Digest.String()[:2], b.Digest.String()))
		}
		graphtest.Must(f.t, w.Flush(f.t.Context()))
		m.Shards = append(m.Shards, kept)
	}
	graphtest.Must(f.t, f.dir.Commit(f.t.Context(), m))
	for _, corrupt := range []func(good []byte, at int) []byte{
		func(good []byte, at int) []byte { good[at] ^= 1 << f.rand.Intn(8); return good },
		func(good []byte, at int) []byte { return slices.Delete(good, at, at+1) },
		func(good []byte, _ int) []byte { return good[:len(good)-1] },
	} {
		path := filepath.Join(f.path, files[f.rand.Intn(len(files))])
		good, err := os.ReadFile(path)
		graphtest.Must(f.t, err)
		at := f.rand.Intn(len(good))
		graphtest.Must(f.t, os.WriteFile(path, corrupt(slices.Clone(good), at), 0o600))
		if _, err := f.read(m.Name); err == nil {
			f.t.Fatalf("backup %d was accepted although %s is corrupt at byte %d", id, path, at)
		}
		graphtest.Must(f.t, os.WriteFile(path, good, 0o600))
	}
	out, err := f.read(m.Name)
	graphtest.Must(f.t, err)
	return out
}

func (f *backupFiles) read(name string) (out []savedShard, err error) {
	m, err := f.dir.Load(f.t.Context(), name)
	if err != nil {
		return nil, err
	}
	for _, sh := range m.Shards {
		saved := savedShard{
			Shard: restore.Shard{
				ID: sh.ID, First: graph.Slot(sh.FirstSlot), Last: graph.Slot(sh.LastSlot), Time: sh.Time,
			},
		}
		err := f.dir.ReadEach(f.t.Context(), &sh, func(_ *backup.Block, content []byte) error {
			saved.blocks = append(saved.blocks, content)
			return nil
		})
		if err != nil {
			return nil, err
		}
		out = append(out, saved)
	}
	return out, nil
}

// Backups of a growing store restore to equal states, and a flipped or missing byte is detected.
// The store grows geometrically, so that most of the 200 rounds of a long run are cheap.
func TestBackupRestoreRoundTrip(t *testing.T) {
	t.Parallel()
	rounds := testscale.RaiseForLong(3, 50)
	from := storetest.NewNode(t, testscale.Race, nil)
	r, written := rand.New(rand.NewSource(1)), 0
	files := newBackupFiles(t, r)
	for round := range rounds {
		size := 500 + r.Intn(testscale.LowerForShort(5000, 100))
		if round > 2 {
			size = 1 + r.Intn(written/5) // The data grows to about 80 times its size.
		}
		written += size
		ms := make([]graph.Mutation, size)
		for i := range ms {
			ms[i] = graphtest.RandomMutation(r, []graph.EdgeType{1, 3, 4})
			ms[i].Src += uint64(r.Intn(100 + written/30))
			ms[i].Dst += uint64(r.Intn(100 + written/30))
			if ms[i].Op == graph.OpUpdate {
				ms[i].Op = graph.OpAdd
			}
		}
		for part := range slices.Chunk(ms, 5000) {
			from.Mutate(part...)
		}
		_, _, err := storetest.IncrBy(context.Background(), from.Store, []graph.CounterEdit{
			{Counter: graph.CounterRef{Key: fmt.Sprint("key ", r.Intn(500))}, Kind: counter.Add, Value: 1},
		}, "")
		graphtest.Must(t, err)
		id := uint64(round + 1)
		a := verifiedArchive(t, files.roundTrip(id, takeBackup(from, id)))
		to := newRestoreNode(t, testscale.Race, func(c *store.Config) { c.Shards = 3 })
		commitRestore(to, stageRestore(to, a, 200<<10))
		if got, want := dumpContent(t, to.WrittenState()), dumpContent(t, from.WrittenState()); got != want {
			t.Fatalf("backup %d: the restored state differs (dump of %d bytes, want %d)", round, len(got), len(want))
		}
		if (round+1)%25 == 0 {
			t.Logf("%d backups; the last one after %d mutations", round+1, written)
		}
		if round == rounds-1 {
			to.Check()
		}
		to.Close()
	}
}

// A restart at any point of the commit lets the restore finish.
func TestInterruptedRestoreFinishes(t *testing.T) {
	t.Parallel()
	a := verifiedArchive(t, takeBackup(newPopulatedNode(t), 1))
	want := dumpContent(t, a.store)
	seeds := testscale.RaiseForLong[int64](1, 40)
	for seed := range seeds {
		r := rand.New(rand.NewSource(seed))
		node := newRestoreNode(t, testscale.Race, func(c *store.Config) { c.Shards = 5 })
		id := stageRestore(node, a, 50<<10)
		if seed == 0 {
			node.Reopen()
		}
		var commit sync.WaitGroup
		uploader := node.Store.Uploader
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		commit.Go(func() { _ = uploader.Commit(ctx, id, 0) })
		time.Sleep(time.Duration(r.Intn(300)) * time.Millisecond)
		for range 3 {
			node.Close()
			cancel()
			commit.Wait()
			node.Open()
			time.Sleep(time.Duration(r.Intn(50)) * time.Millisecond)
		}
		commitRestore(node, id)
		if dumpContent(t, node.WrittenState()) != want {
			t.Fatalf("seed %d: the restored state differs from the backup", seed)
		}
		node.Close()
	}
}

func emptyArchive(t *testing.T) *testArchive {
	return verifiedArchive(t, takeBackup(storetest.NewNode(t, true, nil), 1))
}

// A previous leader of the first shard prepares other shards, before and after its successor has
// aborted the restore. Those shards must not stay prepared, because they would reject the next restore.
func TestAbortReachesShardThatWasPreparedLate(t *testing.T) {
	node := newRestoreNode(t, true, nil)
	id, u := stageRestore(node, emptyArchive(t), 1<<20), node.Store.Uploader
	u.Step(t, 1, codec.UploadOpAbort, id)
	u.Step(t, 2, codec.UploadOpPrepare, id)
	u.Step(t, 0, codec.UploadOpPrepare, id)
	waitForRestore(node, id, graph.UploadAborted)
	if phase := u.Step(t, 3, codec.UploadOpPrepare, id); phase != graph.UploadAborted {
		t.Errorf("got phase %v after a late command, want aborted", phase)
	}
}

// A commit and an abort that race must report the same outcome as all shards.
func TestCommitRacingWithAbortHasOneOutcome(t *testing.T) {
	t.Parallel()
	a := emptyArchive(t)
	for round := range 8 {
		node := newRestoreNode(t, true, nil)
		u := node.Store.Uploader
		id := stageRestore(node, a, 1<<20)
		committed := make(chan error)
		go func() { committed <- u.Commit(t.Context(), id, 0) }()
		for range round { // Each step delays the abort by one Raft round.
			u.Step(t, 1, codec.UploadOpStatus, id)
		}
		switch abortErr, commitErr := u.Abort(t.Context(), id), <-committed; {
		case commitErr == nil && errors.Is(abortErr, graph.ErrRestore):
			waitForRestore(node, id, graph.UploadCommitted)
		case abortErr == nil && errors.Is(commitErr, graph.ErrRestore):
			waitForRestore(node, id, graph.UploadAborted)
		default:
			t.Fatalf("the commit returned %v and the abort returned %v, want exactly one to succeed",
				commitErr, abortErr)
		}
	}
}

// A client may repeat its commit or abort after the restore has ended, or after another has replaced it.
func TestOutcomeOfRestoreIsFinal(t *testing.T) {
	t.Parallel()
	node := newRestoreNode(t, true, nil)
	a, u := emptyArchive(t), node.Store.Uploader
	replaced, committed := stageRestore(node, a, 1<<20), stageRestore(node, a, 1<<20)
	commitRestore(node, committed)

	_, err := u.BeginRestore(t.Context(), 1, restoredSchema(node, graph.DefaultSchema().Encode()))
	wantLoadError(t, "another restore", err, graph.ErrRestore)
	graphtest.Must(t, u.Commit(t.Context(), committed, 0))
	wantLoadError(t, "abort of the committed restore", u.Abort(t.Context(), committed), graph.ErrRestore)
	wantLoadError(t, "commit of the replaced restore", u.Commit(t.Context(), replaced, 0), graph.ErrRestore)
}

func TestRestoreRespectsDiskReserve(t *testing.T) {
	t.Parallel()
	node := newRestoreNode(t, false, func(c *store.Config) {
		c.Admit = func(bool) error { return graph.ErrDiskFull }
	})
	ctx := context.Background()
	id, _ := beginRestore(node, 1, graph.DefaultSchema().Encode())
	short, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if err := node.Store.Uploader.Stage(short, id, graph.UploadPart{Last: true}); !errors.Is(err, graph.ErrDiskFull) {
		t.Errorf("Stage = %v, want ErrDiskFull", err)
	}
	graphtest.Must(t, node.Store.Uploader.Abort(ctx, id))
}

func TestInterruptedRetryReportsTheOriginalError(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var attempts atomic.Int64
	node := storetest.NewNode(t, false, func(c *store.Config) {
		c.Admit = func(bool) error {
			if attempts.Add(1) == 2 {
				cancel()
			}
			return graph.ErrDiskFull
		}
	})
	id := graph.UploadID{Kind: graph.UploadRestore, ID: 5}
	if err := node.Store.Uploader.Stage(ctx, id, graph.UploadPart{Last: true}); !errors.Is(err, graph.ErrDiskFull) {
		t.Errorf("Stage = %v, want ErrDiskFull", err)
	}
}

// A corrupt list must be rejected, because counting its edges would stop every replica.
func TestRestoreRejectsCorruptList(t *testing.T) {
	node := newRestoreNode(t, false, func(c *store.Config) { c.Shards = 1 })
	ctx := context.Background()
	id, _ := beginRestore(node, 1, graph.DefaultSchema().Encode())
	var b backup.Builder
	b.Add(codec.AppendHeadKey(nil, graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1, Dir: graph.Out}),
		[]byte("no page"))
	err := node.Store.Uploader.Stage(ctx, id, graph.UploadPart{Last: true, Rows: b.Content})
	if !errors.Is(err, graph.ErrRestore) {
		t.Errorf("Stage = %v, want ErrRestore", err)
	}
}
