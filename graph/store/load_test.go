package store_test

import (
	"bytes"
	"cmp"
	"errors"
	"math/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/bulk"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
	"github.com/lianadb/liana/kv/wire"
)

// testLoad is a bulk load of random likes. Note 0 has a list that spans several parts.
type testLoad struct {
	*storetest.Node
	def   *graph.EdgeTypeDef
	id    graph.UploadID
	parts []graph.UploadPart
	model graphtest.Model
}

func beginLoad(node *storetest.Node) *testLoad {
	t := node.T
	l := &testLoad{Node: node, def: graphtest.EdgeDef(node.EdgeType("like")), model: graphtest.Model{}}
	shards, err := node.Store.Uploader.BeginLoad(t.Context(), l.def, 1)
	graphtest.Must(t, err)
	l.id = shards[0].UploadID
	lists := edgelist.DefaultOptions()
	lists.SplitEntries, lists.MaxChildren = 8, 4
	b := bulk.NewBuilder(bulk.Config{PartBytes: 3000, RunBytes: 4000, TempDir: t.TempDir(), Lists: lists})
	defer b.Close()
	rng := rand.New(rand.NewSource(1))
	for i := range 700 {
		m := graphtest.RandomMutation(rng, []graph.EdgeType{l.def.ID})
		m.Op = graph.OpAdd
		m.Time++
		if i%2 == 0 {
			m.Src, m.Dst = rng.Uint64(), 0
		}
		l.model.Apply(m)
		graphtest.Must(t, b.Add(l.def, &m))
	}
	edges, err := b.Build(node.Store.Meta().Owners(), shards[0].Time, func(p graph.UploadPart, _ float64) error {
		l.parts = append(l.parts, p)
		return nil
	})
	if err != nil || edges != uint64(len(l.model)) {
		t.Fatalf("got %d edges and error %v, want %d edges", edges, err, len(l.model))
	}
	return l
}

func (l *testLoad) ingest(parts []graph.UploadPart) {
	for _, p := range parts {
		graphtest.Must(l.T, l.Store.Uploader.Stage(l.T.Context(), l.id, p))
	}
}

func (l *testLoad) commit() error {
	return l.Store.Uploader.Commit(l.T.Context(), l.id, l.parts[0].Digest)
}

func (l *testLoad) wait() {
	poll.Until(l.T, "the load has ended", func() bool {
		shards, err := l.Store.Uploader.Status(l.T.Context(), graph.UploadLoad)
		return err == nil && !slices.ContainsFunc(shards,
			func(s graph.UploadShard) bool { return s.Active || s.Backfilling })
	})
}

func (l *testLoad) wantLists(model graphtest.Model) {
	l.T.Helper()
	for id := range uint64(30) {
		for _, key := range []graph.ListKey{l.def.ForwardList(id), l.def.InverseList(id)} {
			got, want := l.List(graph.ListQuery{List: key, Order: graph.OldestFirst, Window: graph.AllTime()}),
				model.List(key)
			if n := l.Count(key, graph.AllTime()); !graphtest.SameEdges(got, want) || n != uint64(len(want)) {
				l.T.Fatalf("list %v: got count %d and %v, want %v", key, n, got, want)
			}
		}
	}
}

// writeAndVerify changes the loaded lists with ordinary writes and compares them with the model.
func (l *testLoad) writeAndVerify() {
	l.T.Helper()
	rng := rand.New(rand.NewSource(2))
	ms := []graph.Mutation{{Op: graph.OpAdd, Type: l.def.ID, Src: 99, Dst: 0, Time: 1}}
	for range 100 {
		ms = append(ms, graphtest.RandomMutation(rng, []graph.EdgeType{l.def.ID}))
	}
	for i, res := range append(l.Mutate(ms[0]), l.Mutate(ms[1:]...)...) {
		if want := l.model.Apply(ms[i]); res.Outcome != want {
			l.T.Fatalf("%+v: got outcome %v, want %v", ms[i], res.Outcome, want)
		}
	}
	l.wantLists(l.model)
	l.Check()
}

func wantLoadError(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("%s: got error %v, want %v", what, err, want)
	}
}

func TestBulkLoadIsIsolatedUntilCommit(t *testing.T) {
	t.Parallel()
	ctx, node := t.Context(), storetest.NewNode(t, true, nil)
	node.SplitRandomShard(rand.New(rand.NewSource(1)), 4)
	node.Add(node.EdgeType("published"), 3, 0, 1)
	node.Count(graphtest.LikesOfNote(0), graph.AllTime()) // This caches the empty list.
	l := beginLoad(node)
	wantLoadError(t, "early commit", l.commit(), graph.ErrLoadRejected)
	l.ingest(l.parts[:1])
	for name, change := range map[string]func(*graph.UploadPart){
		"skipped part":  func(p *graph.UploadPart) { p.Index++ },
		"other input":   func(p *graph.UploadPart) { p.Digest++ },
		"other shard":   func(p *graph.UploadPart) { p.Shard, p.Index = 3, 0 },
		"truncated row": func(p *graph.UploadPart) { p.Rows = p.Rows[:len(p.Rows)-1] },
		"unsorted rows": func(p *graph.UploadPart) { p.Rows = slices.Concat(p.Rows, p.Rows) },
	} {
		p := l.parts[1]
		change(&p)
		wantLoadError(t, name, node.Store.Uploader.Stage(ctx, l.id, p), graph.ErrLoadRejected)
	}
	l.ingest(l.parts)
	l.wantLists(nil)
	node.Add(node.EdgeType("published"), 3, 1, 1)

	res, _, err := node.Store.Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: l.def.ID, Src: 1, Dst: 1}},
		graph.WaitBoth)
	wantLoadError(t, "write", cmp.Or(err, res[0].Err), graph.ErrLoading)
	_, err = storetest.VertexJob(ctx, node.Store,
		graph.JobRequest{Op: graph.VertexHide, Vertex: graph.Vertex{Type: l.def.To, ID: 1}})
	wantLoadError(t, "hide", err, graph.ErrLoading)
	_, err = node.Store.Checker.Check(ctx, nil)
	wantLoadError(t, "check", err, graph.ErrLoading)
	wantLoadError(t, "split", node.Store.Replicas.Split(ctx, 0, 5, 1), graph.ErrSplitRejected)
	_, err = node.Store.Uploader.BeginLoad(ctx, l.def, 2)
	wantLoadError(t, "second load", err, graph.ErrLoadRejected)
	verifiedArchive(t, takeBackup(node, 1))
	pinSnapshots(node, 2, snapshot.CheckCut)
	if got := exportAll(node, 2, snapshot.ExportQuery{}).Edges; len(got) != 2 {
		t.Fatalf("the export has %d edges, want only the 2 that were written", len(got))
	}

	bounds, err := node.Store.ChangeBounds(0)
	graphtest.Must(t, errors.Join(err, l.commit(), l.commit()))
	wantLoadError(t, "late abort", node.Store.Uploader.Abort(ctx, l.id), graph.ErrLoadRejected)
	l.wait()
	_, err = readChanges(node, 0, bounds.Last, func(*graph.Change) {})
	wantLoadError(t, "changes", err, graph.ErrTrimmed)
	l.writeAndVerify()
	poll.Until(t, "the derived counter includes the loaded edges", func() bool {
		got := node.Counter(graph.CounterRef{
			Vertex: graph.Vertex{Type: 1, ID: 3}, Metric: metricID(node, 1, "likes_received"),
		})
		return int(got) == len(l.model.List(l.def.InverseList(0)))+len(l.model.List(l.def.InverseList(1)))
	})
	_, err = node.Store.Uploader.BeginLoad(ctx, l.def, 1)
	wantLoadError(t, "load of a type with edges", err, graph.ErrLoadRejected)
}

// A malformed list that is committed would stop every replica of its shard at the next write.
func TestBulkLoadRejectsMalformedLists(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, false, func(c *store.Config) { c.Shards = 1 })
	def := graphtest.EdgeDef(node.EdgeType("like"))
	// build returns the rows of a list with the neighbors 1 to n, in key order.
	build := func(n uint64) (rows []kv.Row) {
		b := edgelist.NewBuilder(edgelist.DefaultOptions(), func(id edgelist.PageID, value []byte) error {
			rows = append(rows, kv.Row{
				Key: codec.AppendPageKey(nil, def.ForwardList(1), id), Value: bytes.Clone(value),
			})
			return nil
		})
		for neighbor := range n {
			graphtest.Must(t, b.Add(edgelist.Edge{Neighbor: neighbor + 1, Time: 1}))
		}
		for i := uint64(0); i < n && b.IsTree(); i++ {
			graphtest.Must(t, b.AddByTime(edgelist.Edge{Neighbor: i + 1, Time: 1}))
		}
		graphtest.Must(t, b.Finish(1))
		slices.SortFunc(rows, func(a, b kv.Row) int { return bytes.Compare(a.Key, b.Key) })
		return rows
	}
	shards, err := node.Store.Uploader.BeginLoad(t.Context(), def, 1)
	graphtest.Must(t, err)
	var index uint64
	ingest := func(rows ...kv.Row) error {
		part := graph.UploadPart{Index: index}
		for _, r := range rows {
			part.Rows = wire.AppendBytes(wire.AppendBytes(part.Rows, r.Key), r.Value)
		}
		err := node.Store.Uploader.Stage(t.Context(), shards[0].UploadID, part)
		if err == nil {
			index++
		}
		return err
	}
	tree, unsorted := build(2000), build(3)
	last := len(tree) - 1
	slices.Reverse(unsorted[0].Value[len(unsorted[0].Value)-3:])
	for name, rows := range map[string][]kv.Row{
		"unsorted neighbors":      unsorted,
		"missing page":            slices.Concat(tree[:2], tree[3:]),
		"pages of another list":   slices.Concat(build(2001)[:1], tree[1:]),
		"orphaned page":           append(build(3), tree[1]),
		"page of the other order": {{Key: tree[1].Key, Value: tree[last].Value}},
		"page number zero":        {{Key: append(bytes.Clone(tree[0].Key), 0, 0, 0, 0, 0), Value: tree[1].Value}},
	} {
		if err := ingest(rows...); !errors.Is(err, graph.ErrLoadRejected) {
			t.Errorf("%s: got error %v, want %v", name, err, graph.ErrLoadRejected)
		}
	}
	graphtest.Must(t, ingest(tree...))
}

func TestBulkLoadSurvivesPowerLoss(t *testing.T) {
	t.Parallel()
	node := &storetest.Node{T: t, Dir: t.TempDir(), StoreDir: "/", FS: pebbletest.NewCrashFS(),
		Config: store.Config{Shards: 2, PageKey: graphtest.PageKey}}
	node.Open()
	t.Cleanup(node.Close)
	crash := func() {
		fs := node.FS.PowerLoss(1, 0)
		node.Close()
		node.FS = fs
		node.Open()
	}
	// If the restart replays these writes, they must not see the ingested lists.
	like := node.EdgeType("like")
	for _, op := range []graph.Op{graph.OpAdd, graph.OpDelete} {
		node.Mutate(graph.Mutation{Op: op, Type: like, Src: 1, Dst: 0},
			graph.Mutation{Op: op, Type: like, Src: 2, Dst: 3})
	}
	l := beginLoad(node)
	l.ingest(l.parts[:len(l.parts)-2])
	crash()
	l.wantLists(nil)
	l = beginLoad(node)
	l.ingest(l.parts[len(l.parts)-3:])
	graphtest.Must(t, l.commit())
	crash()
	l.wait()
	l.writeAndVerify()
	crash()
	l.wantLists(l.model)
}

// Recovering a shard that has received no parts aborts the load in that shard. Begin must then
// refuse to resume the load and abort it in all shards, so that a new load can start.
func TestResumeAbortsLoadThatOneShardHasLost(t *testing.T) {
	t.Parallel()
	ctx, node := t.Context(), storetest.NewNode(t, true, nil)
	l := beginLoad(node)
	l.ingest(l.parts[:1])
	_, err := node.Store.Replicas.Get(1).Group().Propose(ctx, replica.RecoverCommand())
	graphtest.Must(t, err)
	_, err = node.Store.Uploader.BeginLoad(ctx, l.def, 1)
	wantLoadError(t, "resume", err, graph.ErrLoadRejected)
	l.wait()
	l = beginLoad(node)
	l.ingest(l.parts)
	graphtest.Must(t, l.commit())
	l.wait()
	l.writeAndVerify()
}

func TestAbortDiscardsBulkLoad(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, true, func(c *store.Config) { c.MaxStaleness = time.Millisecond })
	node.Add(node.EdgeType("favorite"), 1, 0, 1)
	archive := verifiedArchive(t, takeBackup(node, 1))

	aborted := beginLoad(node)
	aborted.ingest(aborted.parts)
	graphtest.Must(t, node.Store.Uploader.Abort(t.Context(), aborted.id))
	wantLoadError(t, "commit", aborted.commit(), graph.ErrLoadRejected)
	aborted.wait()
	if got, want := dumpContent(t, node.State), dumpContent(t, archive.store); got != want {
		t.Fatalf("got rows:\n%.2000s\nwant:\n%s", got, want)
	}
	node.Check()

	// These writes make the shards build Bloom filters that lack the edges of the next load.
	var ms []graph.Mutation
	for i := range 30 * 6 {
		slot := graph.SlotOf(graph.Vertex{Type: 1, ID: uint64(i / 6)})
		ms = append(ms, graph.Mutation{
			Op: graph.OpAdd, Type: node.EdgeType("favorite"), Src: graphtest.IDInSlots(1, slot, slot, i%6+1),
		})
	}
	node.Mutate(ms...)
	l := beginLoad(node)
	l.ingest(l.parts)
	graphtest.Must(t, l.commit())
	l.wait()
	l.writeAndVerify()
}

func TestRestoreOfManyFullParts(t *testing.T) {
	testscale.SkipRace(t, "the restore has megabytes")
	t.Parallel()
	node := storetest.NewNode(t, false, func(c *store.Config) { c.Shards, c.MaxStaleness = 1, time.Millisecond })
	ms, props := make([]graph.Mutation, 2500), mustPropsOf(t, map[string]string{"p": strings.Repeat("x", 1000)})
	for i := range ms {
		ms[i] = graph.Mutation{
			Op: graph.OpAdd, Type: node.EdgeType("like"), Src: uint64(i), Dst: uint64(i % 50), Props: props,
		}
	}
	node.Mutate(ms...)
	archive := verifiedArchive(t, takeBackup(node, 1))
	node = restoreLike(node, archive, 1<<20)
	if dumpContent(t, node.State) != dumpContent(t, archive.store) {
		t.Fatal("the restored rows differ from the backup")
	}
	node.Check()
}

// The client disappears after the first shard is prepared. That shard's leader must reach a decision.
func TestPreparedBulkLoadEndsWithoutClient(t *testing.T) {
	t.Parallel()
	node := storetest.NewNode(t, true, nil)
	for _, lost := range []bool{true, false} {
		l := beginLoad(node)
		l.ingest(l.parts)
		if lost {
			node.Store.Uploader.Step(t, 2, codec.UploadOpAbort, l.id)
			l.model = nil
		}
		node.Store.Uploader.Step(t, 0, codec.UploadOpPrepare, l.id)
		l.wait()
		l.wantLists(l.model)
		if err := l.commit(); errors.Is(err, graph.ErrLoadRejected) != lost {
			t.Errorf("a shard aborted: %v, but a late commit returned %v", lost, err)
		}
	}
	node.Check()
}
