package store_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/archive"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/backup"
)

// stageRestore brings the rows of an archive to all shards, in parts of some size.
func stageRestore(w *storetest.Node, id uint64, a *testArchive, size int) {
	w.T.Helper()
	ctx := context.Background()
	schema, position, err := a.Schema()
	graphtest.Must(w.T, err)
	shards, err := w.Store.Restorer.BeginRestore(ctx, id, position, schema)
	graphtest.Must(w.T, err)
	for _, s := range shards {
		var b backup.Builder
		part := uint64(0)
		send := func(last bool) {
			graphtest.Must(w.T, w.Store.Restorer.StageRestore(ctx, id, s.Shard, part, last, b.Content))
			part, b = part+1, backup.Builder{}
		}
		graphtest.Must(w.T, a.Rows(s.First, s.Last, func(key, value []byte) error {
			if b.Add(key, value); len(b.Content) > size {
				send(false)
			}
			return nil
		}))
		send(true)
	}
}

// waitForRestore waits until a restore is over.
func waitForRestore(w *storetest.Node, id uint64) {
	w.T.Helper()
	for begun := time.Now(); ; time.Sleep(5 * time.Millisecond) {
		shards, err := w.Store.Restorer.RestoreStatus(context.Background(), id)
		graphtest.Must(w.T, err)
		done := true
		for _, s := range shards {
			done = done && s.Phase == graph.RestoreEnded
		}
		if done {
			return
		}
		if time.Since(begun) > time.Minute {
			w.T.Fatalf("the restore does not end: %+v", shards)
		}
	}
}

// filled returns a graph with lists in both forms, hidden vertices, metrics and keys.
func filled(t *testing.T) *storetest.Node {
	w := storetest.NewNode(t, true, nil)
	like, follow, published := w.EdgeType("like"), w.EdgeType("follow"), w.EdgeType("published")
	var ms []graph.Mutation
	for n := uint64(1); n <= 1500; n++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: n, Dst: 7, Time: int64(n)}, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: 1 + n%50, Dst: n, Time: 5})
	}
	ms[0].Props = mustProps(t)
	w.Mutate(append(ms, graph.Mutation{Op: graph.OpAdd, Type: published, Src: 3, Dst: 7})...)
	_, _, err := incrBy(context.Background(), w, []graph.Increment{
		{Counter: graph.CounterRef{Key: "a key"}, Delta: 5, ExpireAt: time.Now().Add(time.Hour).UnixMicro()},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}, Delta: 3},
		{Counter: graph.CounterRef{Key: "a debt"}, Delta: -3},
	}, "a request")
	graphtest.Must(t, err)
	hide := func(v graph.Vertex) {
		_, err := w.Store.VertexJob(context.Background(), graph.VertexHide, v)
		graphtest.Must(t, err)
	}
	hide(graph.Vertex{Type: 1, ID: 9})
	for j := (graph.VertexJob{}); j.State != graph.VertexHidden; time.Sleep(time.Millisecond) {
		j, err = w.Store.VertexJob(context.Background(), graph.VertexGet, graph.Vertex{Type: 1, ID: 9})
		graphtest.Must(t, err)
	}
	return w
}

// A state comes to a cluster of another number of shards, which has one of its own and serves
// it until all shards have the new one. Then the new one is all there is, on a new timeline.
func TestARestoreReplacesTheStateOfAllShards(t *testing.T) {
	a := verifiedArchive(t, takeBackup(filled(t), 1))
	w := storetest.NewNode(t, graphtest.RaceEnabled, func(c *store.Config) { c.Shards, c.MaxStaleness = 3, 10*time.Millisecond })
	like := w.EdgeType("like")
	var ms []graph.Mutation
	for n := uint64(1); n <= 700; n++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: 1 + n%40, Dst: 1 + n, Time: 5})
	}
	w.Mutate(ms...)
	_, token, err := w.Store.Mutate(context.Background(), []graph.Mutation{{Op: graph.OpAdd, Type: like, Src: 1, Dst: 2, Time: 5}}, graph.WaitBoth)
	graphtest.Must(t, err)
	before, timeline := dumpContent(t, w.State), w.Store.Meta().Timeline()

	stageRestore(w, 5, a, 20<<10)
	w.Reopen()
	if dumpContent(t, w.State) != before {
		t.Fatal("the state changed before the restore was committed")
	}
	graphtest.Must(t, w.Store.Restorer.CommitRestore(context.Background(), 5))
	waitForRestore(w, 5)
	if got, want := dumpContent(t, w.State), dumpContent(t, a.store); got != want {
		t.Fatalf("restored:\n%.3000s\nin the backup:\n%.3000s", got, want)
	}
	if now := w.Store.Meta().Timeline(); now != graph.NextTimeline(timeline) {
		t.Fatalf("timeline %d, before %d", now, timeline)
	}
	if _, err := w.Store.HasEdges(context.Background(), graph.ReadOptions{Level: graph.AtLeastAsFresh, Token: token}, like, []uint64{1}, []uint64{2}, make([]bool, 1)); !errors.Is(err, graph.ErrOldTimeline) {
		t.Fatalf("a token of before: %v", err)
	}
	w.Reopen() // it is as stored
	for i := range ms {
		ms[i].Src += 2000
	}
	w.Mutate(ms...)
	w.Check()
	if got := w.Counter(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 3}, Metric: metricID(w, 1, "likes_received")}); got < 1400 {
		t.Fatalf("likes received: %d", got)
	}
	// Again, with a job at work: it goes on where it was.
	_, err = w.Store.VertexJob(context.Background(), graph.VertexHide, graph.Vertex{Type: 2, ID: 7})
	graphtest.Must(t, err)
	second := verifiedArchive(t, takeBackup(w, 2))
	stageRestore(w, 6, second, 1<<20)
	graphtest.Must(t, w.Store.Restorer.CommitRestore(context.Background(), 6))
	waitForRestore(w, 6)
	waitForJobs(w)
	w.Check()
}

func metricID(w *storetest.Node, v graph.VertexType, name string) graph.Metric {
	w.T.Helper()
	for _, def := range w.Store.Meta().Schema().Metrics(v) {
		if def.Name == name {
			return def.ID
		}
	}
	w.T.Fatalf("no metric %s", name)
	return 0
}

// waitForJobs waits until no job is at work.
func waitForJobs(w *storetest.Node) {
	w.T.Helper()
	for begun := time.Now(); ; time.Sleep(5 * time.Millisecond) {
		jobs := 0
		for _, rep := range w.Store.Replicas.All() {
			v, err := rep.Views.Acquire()
			graphtest.Must(w.T, err)
			jobs += len(v.Jobs)
			v.Release()
		}
		if jobs == 0 {
			return
		}
		if time.Since(begun) > time.Minute {
			w.T.Fatal("jobs do not end")
		}
	}
}

// A restore that not all shards have goes nowhere, whoever wants it, and may be given up.
func TestARestoreThatIsNotWholeIsNotCommitted(t *testing.T) {
	a := verifiedArchive(t, takeBackup(filled(t), 1))
	w := storetest.NewNode(t, true, func(c *store.Config) { c.MaxStaleness = 10 * time.Millisecond })
	ctx := context.Background()
	schema, position, err := a.Schema()
	graphtest.Must(t, err)
	like := w.EdgeType("like")
	w.Add(like, 1, 2, 5)
	before := dumpContent(t, w.State)
	_, err = w.Store.Restorer.BeginRestore(ctx, 5, position, schema)
	graphtest.Must(t, err)
	graphtest.Must(t, w.Store.Restorer.StageRestore(ctx, 5, 0, 0, true, nil))
	if err := w.Store.Restorer.CommitRestore(ctx, 5); !errors.Is(err, graph.ErrRestore) {
		t.Fatalf("committed with one shard of four: %v", err)
	}
	if err := w.Store.Restorer.StageRestore(ctx, 5, 1, 1, true, nil); !errors.Is(err, graph.ErrRestore) {
		t.Fatalf("a part out of its turn: %v", err)
	}
	if err := w.Store.Restorer.StageRestore(ctx, 5, 1, 0, true, []byte("these are no rows")); !errors.Is(err, graph.ErrRestore) {
		t.Fatalf("bytes that are no rows: %v", err)
	}
	graphtest.Must(t, w.Store.Restorer.DropRestore(ctx, 5))
	stageRestore(w, 6, a, 1<<20)
	// One shard drops it when the first has closed: all stay as they were.
	graphtest.Must(t, store.AdvanceRestore(w.Store.Restorer, ctx, 6, []graph.RestoreShard{{ShardDescriptor: graph.ShardDescriptor{Shard: 3}, Phase: graph.RestoreStaged}}, codec.RestoreOpAbort))
	graphtest.Must(t, store.AdvanceRestore(w.Store.Restorer, ctx, 6, []graph.RestoreShard{{ShardDescriptor: graph.ShardDescriptor{Shard: 0}, Phase: graph.RestoreStaged}}, codec.RestoreOpClose))
	for phase := graph.RestoreClosed; phase != graph.RestoreNone; time.Sleep(time.Millisecond) {
		shards, err := w.Store.Restorer.RestoreStatus(ctx, 6)
		graphtest.Must(t, err)
		phase = shards[0].Phase // the last one to serve again
	}
	w.Add(like, 1, 3, 5)
	w.Delete(like, 1, 3)
	if dumpContent(t, w.State) != before {
		t.Fatal("a restore that was given up has changed something")
	}
	w.Check()
}

// shelf has backups in files.
type shelf struct {
	t    *testing.T
	path string
	dir  *backup.Dir
	rand *rand.Rand
}

func newShelf(t *testing.T, r *rand.Rand) *shelf {
	s := &shelf{t: t, path: t.TempDir(), rand: r}
	var err error
	s.dir, err = backup.Create(s.path)
	graphtest.Must(t, err)
	t.Cleanup(func() { graphtest.Must(t, s.dir.Close()) })
	return s
}

// through brings a backup into files and out again. On the way it is damaged in one file
// after another, and has to be refused each time.
func (s *shelf) through(id uint64, shards []savedShard) []savedShard {
	s.t.Helper()
	m := &backup.Manifest{Name: backup.NameAt(time.Unix(int64(id), 0))}
	files := []string{m.Name}
	for _, sh := range shards {
		kept := backup.Shard{ID: sh.ID, FirstSlot: uint16(sh.First), LastSlot: uint16(sh.Last), Time: sh.Time}
		for _, content := range sh.blocks {
			stored, _, err := s.dir.Put(content)
			graphtest.Must(s.t, err)
			b := backup.Block{Digest: backup.DigestOf(content), Bytes: len(content), StoredBytes: stored}
			kept.Blocks = append(kept.Blocks, b)
			files = append(files, filepath.Join("blocks", b.Digest.String()[:2], b.Digest.String()))
		}
		m.Shards = append(m.Shards, kept)
	}
	graphtest.Must(s.t, s.dir.Commit(m))
	for _, damage := range []func(good []byte, at int) []byte{
		func(good []byte, at int) []byte { good[at] ^= 1 << s.rand.Intn(8); return good },
		func(good []byte, at int) []byte { return slices.Delete(good, at, at+1) },
		func(good []byte, _ int) []byte { return good[:len(good)-1] },
	} {
		path := filepath.Join(s.path, files[s.rand.Intn(len(files))])
		good, err := os.ReadFile(path)
		graphtest.Must(s.t, err)
		at := s.rand.Intn(len(good))
		graphtest.Must(s.t, os.WriteFile(path, damage(slices.Clone(good), at), 0o600))
		if _, err := s.read(m.Name); err == nil {
			s.t.Fatalf("backup %d was read although %s is damaged at byte %d", id, path, at)
		}
		graphtest.Must(s.t, os.WriteFile(path, good, 0o600))
	}
	out, err := s.read(m.Name)
	graphtest.Must(s.t, err)
	return out
}

func (s *shelf) read(name string) (out []savedShard, err error) {
	m, err := s.dir.Load(name)
	if err != nil {
		return nil, err
	}
	for _, sh := range m.Shards {
		saved := savedShard{Shard: archive.Shard{ID: sh.ID, First: graph.Slot(sh.FirstSlot), Last: graph.Slot(sh.LastSlot), Time: sh.Time}}
		for _, b := range sh.Blocks {
			content, err := s.dir.Read(&b)
			if err != nil {
				return nil, err
			}
			saved.blocks = append(saved.blocks, content)
		}
		out = append(out, saved)
	}
	return out, nil
}

// (CASES 24) Backups of a state that grows, each of them restored to what the state was, and
// refused with any byte flipped or missing. Some in a short run, 200 in a long one. Each costs as
// much as there is by then, so the state grows by a part of itself: most of the 200 are of many
// small sizes, and the last ones as large as ever.
func TestBackupsOfAGrowingStateAreRestoredToEqualOnes(t *testing.T) {
	rounds := 3
	if os.Getenv("LIANA_LONG") != "" {
		rounds = 200
	}
	fast := func(c *store.Config) { c.MaxStaleness = 10 * time.Millisecond }
	from, to := storetest.NewNode(t, graphtest.RaceEnabled, fast), storetest.NewNode(t, graphtest.RaceEnabled, func(c *store.Config) { fast(c); c.Shards = 3 })
	r, written := rand.New(rand.NewSource(1)), 0
	files := newShelf(t, r)
	for round := range rounds {
		size := 500 + r.Intn(5000)
		if round > 2 {
			size = 1 + r.Intn(written/23)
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
		_, _, err := incrBy(context.Background(), from, []graph.Increment{{Counter: graph.CounterRef{Key: fmt.Sprint("key ", r.Intn(500))}, Delta: 1}}, "")
		graphtest.Must(t, err)
		id := uint64(round + 1)
		a := verifiedArchive(t, files.through(id, takeBackup(from, id)))
		stageRestore(to, id, a, 200<<10)
		graphtest.Must(t, to.Store.Restorer.CommitRestore(context.Background(), id))
		waitForRestore(to, id)
		if got, want := dumpContent(t, to.State), dumpContent(t, from.State); got != want {
			t.Fatalf("backup %d: %d bytes of text were restored, %d were there", round, len(got), len(want))
		}
		if (round+1)%25 == 0 {
			t.Logf("%d backups; the last one after %d mutations", round+1, written)
		}
	}
	to.Check()
}

// (CASES 24) Whenever the process is killed, there is the old state or the new one.
func TestAKilledRestoreEndsAsOneState(t *testing.T) {
	a := verifiedArchive(t, takeBackup(filled(t), 1))
	want := dumpContent(t, a.store)
	seeds := int64(1)
	if os.Getenv("LIANA_LONG") != "" {
		seeds = 40
	}
	for seed := range seeds {
		r := rand.New(rand.NewSource(seed))
		w := storetest.NewNode(t, graphtest.RaceEnabled, func(c *store.Config) { c.Shards, c.MaxStaleness = 5, 10*time.Millisecond })
		w.Add(w.EdgeType("like"), 1, 2, 5)
		before := dumpContent(t, w.State)
		stageRestore(w, 5, a, 50<<10)
		if seed == 0 {
			w.Reopen()
			if dumpContent(t, w.State) != before {
				t.Fatal("a restore that was not committed has changed something")
			}
		}
		var commit sync.WaitGroup
		restorer := w.Store.Restorer
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		commit.Go(func() { _ = restorer.CommitRestore(ctx, 5) })
		time.Sleep(time.Duration(r.Intn(300)) * time.Millisecond)
		for range 3 {
			w.Close()
			cancel()
			commit.Wait()
			w.Open()
			time.Sleep(time.Duration(r.Intn(50)) * time.Millisecond)
		}
		graphtest.Must(t, w.Store.Restorer.CommitRestore(context.Background(), 5))
		waitForRestore(w, 5)
		if dumpContent(t, w.State) != want {
			t.Fatalf("seed %d: another state than the backup's", seed)
		}
		w.Close()
	}
}

// The leader before closes a shard late, when the next one has seen it open and gives the restore
// up: it does not stay closed.
func TestAShardThatClosesLateIsOpenedAgain(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	ctx := context.Background()
	stageRestore(w, 5, verifiedArchive(t, takeBackup(w, 1)), 1<<20)
	shards, err := w.Store.Restorer.RestoreStatus(ctx, 5)
	graphtest.Must(t, err)
	graphtest.Must(t, store.AdvanceRestore(w.Store.Restorer, ctx, 5, shards[1:2], codec.RestoreOpAbort))
	graphtest.Must(t, store.AdvanceRestore(w.Store.Restorer, ctx, 5, []graph.RestoreShard{shards[2]}, codec.RestoreOpClose)) // of the leader before
	graphtest.Must(t, store.FinishRestore(w.Store.Restorer, ctx, 5, shards, codec.RestoreOpAbort, codec.RestoreOpReopen))
	shards, err = w.Store.Restorer.RestoreStatus(ctx, 5)
	graphtest.Must(t, err)
	for _, s := range shards {
		if s.Phase != graph.RestoreNone {
			t.Errorf("shard %d: %v", s.Shard, s.Phase)
		}
	}
}

// Rows of a restore do not fill a disk, on which no node could go on.
func TestARestoreLeavesTheReserveOfTheDisk(t *testing.T) {
	w := storetest.NewNode(t, false, func(c *store.Config) { c.Admit = func(bool) error { return graph.ErrDiskFull } })
	ctx := context.Background()
	_, err := w.Store.Restorer.BeginRestore(ctx, 5, 1, w.Store.Meta().Schema().Encode())
	graphtest.Must(t, err)
	short, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if err := w.Store.Restorer.StageRestore(short, 5, 0, 0, true, nil); !errors.Is(err, graph.ErrDiskFull) {
		t.Errorf("rows on a full disk: %v", err)
	}
	graphtest.Must(t, w.Store.Restorer.DropRestore(ctx, 5))
}

// A list that cannot be read is refused while the shard has another state: it would stop at it, on
// every node, when the rows move.
func TestARestoreTakesNoListThatCannotBeRead(t *testing.T) {
	w := storetest.NewNode(t, false, func(c *store.Config) { c.Shards = 1 })
	ctx := context.Background()
	_, err := w.Store.Restorer.BeginRestore(ctx, 5, 1, w.Store.Meta().Schema().Encode())
	graphtest.Must(t, err)
	var b backup.Builder
	b.Add(codec.AppendHeadKey(nil, graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1, Dir: graph.Out}), []byte("no page"))
	if err := w.Store.Restorer.StageRestore(ctx, 5, 0, 0, true, b.Content); !errors.Is(err, graph.ErrRestore) {
		t.Errorf("it was taken: %v", err)
	}
}
