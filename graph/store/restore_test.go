package store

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
	"github.com/lianadb/liana/kv/backup"
)

// stage brings the rows of an archive to all shards, in parts of some size.
func (w *world) stage(id uint64, a *testArchive, size int) {
	w.t.Helper()
	ctx := context.Background()
	schema, position, err := a.Schema()
	graphtest.Must(w.t, err)
	shards, err := w.g.BeginRestore(ctx, id, position, schema)
	graphtest.Must(w.t, err)
	for _, s := range shards {
		var b backup.Builder
		part := uint64(0)
		send := func(last bool) {
			graphtest.Must(w.t, w.g.StageRestore(ctx, id, s.Shard, part, last, b.Content))
			part, b = part+1, backup.Builder{}
		}
		graphtest.Must(w.t, a.Rows(s.First, s.Last, func(key, value []byte) error {
			if b.Add(key, value); len(b.Content) > size {
				send(false)
			}
			return nil
		}))
		send(true)
	}
}

// restored waits until a restore is over.
func (w *world) restored(id uint64) {
	w.t.Helper()
	for begun := time.Now(); ; time.Sleep(5 * time.Millisecond) {
		shards, err := w.g.RestoreStatus(context.Background(), id)
		graphtest.Must(w.t, err)
		done := true
		for _, s := range shards {
			done = done && s.Phase == graph.RestoreEnded
		}
		if done {
			return
		}
		if time.Since(begun) > time.Minute {
			w.t.Fatalf("the restore does not end: %+v", shards)
		}
	}
}

// filled returns a graph with lists in both forms, hidden vertices, metrics and keys.
func filled(t *testing.T) *world {
	w := newWorld(t, true, nil)
	like, follow, published := w.edgeType("like"), w.edgeType("follow"), w.edgeType("published")
	var ms []graph.Mutation
	for n := uint64(1); n <= 1500; n++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: n, Dst: 7, Time: int64(n)}, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: 1 + n%50, Dst: n, Time: 5})
	}
	ms[0].Props = mustProps(t)
	w.mutate(append(ms, graph.Mutation{Op: graph.OpAdd, Type: published, Src: 3, Dst: 7})...)
	_, _, err := w.g.IncrBy(context.Background(), []graph.Increment{
		{Counter: graph.CounterRef{Key: "a key"}, Delta: 5, ExpireAt: time.Now().Add(time.Hour).UnixMicro()},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}, Delta: 3},
		{Counter: graph.CounterRef{Key: "a debt"}, Delta: -3},
	}, "a request")
	graphtest.Must(t, err)
	hide := func(v graph.Vertex) {
		_, err := w.g.VertexJob(context.Background(), graph.VertexHide, v)
		graphtest.Must(t, err)
	}
	hide(graph.Vertex{Type: 1, ID: 9})
	for j := (graph.VertexJob{}); j.State != graph.VertexHidden; time.Sleep(time.Millisecond) {
		j, err = w.g.VertexJob(context.Background(), graph.VertexGet, graph.Vertex{Type: 1, ID: 9})
		graphtest.Must(t, err)
	}
	return w
}

// A state comes to a cluster of another number of shards, which has one of its own and serves
// it until all shards have the new one. Then the new one is all there is, on a new timeline.
func TestARestoreReplacesTheStateOfAllShards(t *testing.T) {
	a := verifiedArchive(t, filled(t).save(1))
	w := newWorld(t, graphtest.RaceEnabled, func(c *Config) { c.Shards, c.MaxStaleness = 3, 10*time.Millisecond })
	like := w.edgeType("like")
	var ms []graph.Mutation
	for n := uint64(1); n <= 700; n++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: 1 + n%40, Dst: 1 + n, Time: 5})
	}
	w.mutate(ms...)
	_, token, err := w.g.Mutate(context.Background(), []graph.Mutation{{Op: graph.OpAdd, Type: like, Src: 1, Dst: 2, Time: 5}}, graph.WaitBoth)
	graphtest.Must(t, err)
	before, timeline := dumpContent(t, w.state), w.g.Timeline()

	w.stage(5, a, 20<<10)
	w.reopen()
	if dumpContent(t, w.state) != before {
		t.Fatal("the state changed before the restore was committed")
	}
	graphtest.Must(t, w.g.CommitRestore(context.Background(), 5))
	w.restored(5)
	if got, want := dumpContent(t, w.state), dumpContent(t, a.store); got != want {
		t.Fatalf("restored:\n%.3000s\nin the backup:\n%.3000s", got, want)
	}
	if now := w.g.Timeline(); now != graph.NextTimeline(timeline) {
		t.Fatalf("timeline %d, before %d", now, timeline)
	}
	if _, err := w.g.HasEdges(context.Background(), graph.ReadOptions{Level: graph.AtLeastAsFresh, Token: token}, like, []uint64{1}, []uint64{2}, make([]bool, 1)); !errors.Is(err, graph.ErrOldTimeline) {
		t.Fatalf("a token of before: %v", err)
	}
	w.reopen() // it is as stored
	for i := range ms {
		ms[i].Src += 2000
	}
	w.mutate(ms...)
	w.check()
	if got := w.counter(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 3}, Metric: w.metric(1, "likes_received")}); got < 1400 {
		t.Fatalf("likes received: %d", got)
	}
	// Again, with a job at work: it goes on where it was.
	_, err = w.g.VertexJob(context.Background(), graph.VertexHide, graph.Vertex{Type: 2, ID: 7})
	graphtest.Must(t, err)
	second := verifiedArchive(t, w.save(2))
	w.stage(6, second, 1<<20)
	graphtest.Must(t, w.g.CommitRestore(context.Background(), 6))
	w.restored(6)
	w.settleJobs()
	w.check()
}

func (w *world) metric(v graph.VertexType, name string) graph.Metric {
	w.t.Helper()
	for _, def := range w.g.Schema().Metrics(v) {
		if def.Name == name {
			return def.ID
		}
	}
	w.t.Fatalf("no metric %s", name)
	return 0
}

// settleJobs waits until no job is at work.
func (w *world) settleJobs() {
	w.t.Helper()
	for begun := time.Now(); ; time.Sleep(5 * time.Millisecond) {
		jobs := 0
		for _, mb := range w.g.replicas() {
			v, err := mb.views.Acquire()
			graphtest.Must(w.t, err)
			jobs += len(v.Jobs)
			v.Release()
		}
		if jobs == 0 {
			return
		}
		if time.Since(begun) > time.Minute {
			w.t.Fatal("jobs do not end")
		}
	}
}

// A restore that not all shards have goes nowhere, whoever wants it, and may be given up.
func TestARestoreThatIsNotWholeIsNotCommitted(t *testing.T) {
	a := verifiedArchive(t, filled(t).save(1))
	w := newWorld(t, true, func(c *Config) { c.MaxStaleness = 10 * time.Millisecond })
	ctx := context.Background()
	schema, position, err := a.Schema()
	graphtest.Must(t, err)
	like := w.edgeType("like")
	w.add(like, 1, 2, 5)
	before := dumpContent(t, w.state)
	_, err = w.g.BeginRestore(ctx, 5, position, schema)
	graphtest.Must(t, err)
	graphtest.Must(t, w.g.StageRestore(ctx, 5, 0, 0, true, nil))
	if err := w.g.CommitRestore(ctx, 5); !errors.Is(err, graph.ErrRestore) {
		t.Fatalf("committed with one shard of four: %v", err)
	}
	if err := w.g.StageRestore(ctx, 5, 1, 1, true, nil); !errors.Is(err, graph.ErrRestore) {
		t.Fatalf("a part out of its turn: %v", err)
	}
	if err := w.g.StageRestore(ctx, 5, 1, 0, true, []byte("these are no rows")); !errors.Is(err, graph.ErrRestore) {
		t.Fatalf("bytes that are no rows: %v", err)
	}
	graphtest.Must(t, w.g.DropRestore(ctx, 5))
	w.stage(6, a, 1<<20)
	// One shard drops it when the first has closed: all stay as they were.
	graphtest.Must(t, w.g.eachRestoring(ctx, 6, []graph.RestoreShard{{ShardDescriptor: graph.ShardDescriptor{Shard: 3}, Phase: graph.RestoreStaged}}, codec.RestoreOpAbort))
	graphtest.Must(t, w.g.eachRestoring(ctx, 6, []graph.RestoreShard{{ShardDescriptor: graph.ShardDescriptor{Shard: 0}, Phase: graph.RestoreStaged}}, codec.RestoreOpClose))
	for phase := graph.RestoreClosed; phase != graph.RestoreNone; time.Sleep(time.Millisecond) {
		shards, err := w.g.RestoreStatus(ctx, 6)
		graphtest.Must(t, err)
		phase = shards[0].Phase // the last one to serve again
	}
	w.add(like, 1, 3, 5)
	w.delete(like, 1, 3)
	if dumpContent(t, w.state) != before {
		t.Fatal("a restore that was given up has changed something")
	}
	w.check()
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
	fast := func(c *Config) { c.MaxStaleness = 10 * time.Millisecond }
	from, to := newWorld(t, graphtest.RaceEnabled, fast), newWorld(t, graphtest.RaceEnabled, func(c *Config) { fast(c); c.Shards = 3 })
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
			from.mutate(part...)
		}
		_, _, err := from.g.IncrBy(context.Background(), []graph.Increment{{Counter: graph.CounterRef{Key: fmt.Sprint("key ", r.Intn(500))}, Delta: 1}}, "")
		graphtest.Must(t, err)
		id := uint64(round + 1)
		a := verifiedArchive(t, files.through(id, from.save(id)))
		to.stage(id, a, 200<<10)
		graphtest.Must(t, to.g.CommitRestore(context.Background(), id))
		to.restored(id)
		if got, want := dumpContent(t, to.state), dumpContent(t, from.state); got != want {
			t.Fatalf("backup %d: %d bytes of text were restored, %d were there", round, len(got), len(want))
		}
		if (round+1)%25 == 0 {
			t.Logf("%d backups; the last one after %d mutations", round+1, written)
		}
	}
	to.check()
}

// (CASES 24) Whenever the process is killed, there is the old state or the new one.
func TestAKilledRestoreEndsAsOneState(t *testing.T) {
	a := verifiedArchive(t, filled(t).save(1))
	want := dumpContent(t, a.store)
	seeds := int64(1)
	if os.Getenv("LIANA_LONG") != "" {
		seeds = 40
	}
	for seed := range seeds {
		r := rand.New(rand.NewSource(seed))
		w := newWorld(t, graphtest.RaceEnabled, func(c *Config) { c.Shards, c.MaxStaleness = 5, 10*time.Millisecond })
		w.add(w.edgeType("like"), 1, 2, 5)
		before := dumpContent(t, w.state)
		w.stage(5, a, 50<<10)
		if seed == 0 {
			w.reopen()
			if dumpContent(t, w.state) != before {
				t.Fatal("a restore that was not committed has changed something")
			}
		}
		var commit sync.WaitGroup
		commit.Go(func() { _ = w.g.CommitRestore(context.Background(), 5) })
		time.Sleep(time.Duration(r.Intn(300)) * time.Millisecond)
		for range 3 {
			w.g.Close()
			commit.Wait()
			w.closeStores()
			w.open()
			time.Sleep(time.Duration(r.Intn(50)) * time.Millisecond)
		}
		graphtest.Must(t, w.g.CommitRestore(context.Background(), 5))
		w.restored(5)
		if dumpContent(t, w.state) != want {
			t.Fatalf("seed %d: another state than the backup's", seed)
		}
		w.close()
	}
}

// The leader before closes a shard late, when the next one has seen it open and gives the restore
// up: it does not stay closed.
func TestAShardThatClosesLateIsOpenedAgain(t *testing.T) {
	w := newWorld(t, true, nil)
	ctx := context.Background()
	w.stage(5, verifiedArchive(t, w.save(1)), 1<<20)
	shards, err := w.g.RestoreStatus(ctx, 5)
	graphtest.Must(t, err)
	graphtest.Must(t, w.g.eachRestoring(ctx, 5, shards[1:2], codec.RestoreOpAbort))
	graphtest.Must(t, w.g.eachRestoring(ctx, 5, []graph.RestoreShard{shards[2]}, codec.RestoreOpClose)) // of the leader before
	graphtest.Must(t, w.g.leaveRestore(ctx, 5, shards, codec.RestoreOpAbort, codec.RestoreOpReopen))
	shards, err = w.g.RestoreStatus(ctx, 5)
	graphtest.Must(t, err)
	for _, s := range shards {
		if s.Phase != graph.RestoreNone {
			t.Errorf("shard %d: %v", s.Shard, s.Phase)
		}
	}
}

// Rows of a restore do not fill a disk, on which no node could go on.
func TestARestoreLeavesTheReserveOfTheDisk(t *testing.T) {
	w := newWorld(t, false, func(c *Config) { c.Admit = func(bool) error { return graph.ErrDiskFull } })
	ctx := context.Background()
	_, err := w.g.BeginRestore(ctx, 5, 1, w.g.Schema().Encode())
	graphtest.Must(t, err)
	short, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if err := w.g.StageRestore(short, 5, 0, 0, true, nil); !errors.Is(err, graph.ErrDiskFull) {
		t.Errorf("rows on a full disk: %v", err)
	}
	graphtest.Must(t, w.g.DropRestore(ctx, 5))
}

// A list that cannot be read is refused while the shard has another state: it would stop at it, on
// every node, when the rows move.
func TestARestoreTakesNoListThatCannotBeRead(t *testing.T) {
	w := newWorld(t, false, func(c *Config) { c.Shards = 1 })
	ctx := context.Background()
	_, err := w.g.BeginRestore(ctx, 5, 1, w.g.Schema().Encode())
	graphtest.Must(t, err)
	var b backup.Builder
	b.Add(codec.AppendHeadKey(nil, graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1, Dir: graph.Out}), []byte("no page"))
	if err := w.g.StageRestore(ctx, 5, 0, 0, true, b.Content); !errors.Is(err, graph.ErrRestore) {
		t.Errorf("it was taken: %v", err)
	}
}
