package store_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
)

const rankedTypes = `
vertices: [{name: user}, {name: note, metrics: [{name: views}]}, {name: comment}]
edges:
  - {name: like, from: user, to: [note, comment], inverse: liked_by}
  - {name: friend, from: user, to: user, symmetric: true}
`

const rankedSchema = rankedTypes + `
rankings:
  - {name: hot_notes, count: liked_by, window: 24h}
  - {name: comments, count: liked_by, vertex: comment}
  - {name: likers, count: like}
  - {name: friends, count: friend}
  - {name: viewed, metric: views}
`

type modelEdge struct {
	def      *graph.EdgeTypeDef
	src, dst uint64
}

// rankingModel computes the rankings of rankedSchema from all edges.
type rankingModel struct {
	types  []*graph.EdgeTypeDef
	times  map[modelEdge]int64
	views  map[uint64]int64
	hidden map[graph.Vertex]bool
}

func (m *rankingModel) ranking(name string, since int64) (all []graph.RankedVertex) {
	counts := map[uint64]int64{}
	for e, at := range m.times {
		switch isLike := e.def.Name == "like"; {
		case m.hidden[graph.Vertex{Type: e.def.From, ID: e.src}] || m.hidden[graph.Vertex{Type: e.def.To, ID: e.dst}]:
		case name == "hot_notes" && e.def.To == 2 && at >= since, name == "comments" && e.def.To == 3:
			counts[e.dst]++
		case name == "likers" && isLike:
			counts[e.src]++
		case name == "friends" && !isLike:
			counts[e.src]++
			counts[e.dst]++
		}
	}
	if name == "viewed" {
		counts = maps.Clone(m.views)
		maps.DeleteFunc(counts, func(id uint64, _ int64) bool { return m.hidden[graph.Vertex{Type: 2, ID: id}] })
	}
	for id, n := range counts {
		if n > 0 {
			all = append(all, graph.RankedVertex{ID: id, Count: n})
		}
	}
	slices.SortFunc(all, func(a, b graph.RankedVertex) int { return cmp.Or(int(b.Count-a.Count), int(a.ID-b.ID)) })
	return all[:min(len(all), graph.MaxRankingSize)]
}

// write applies random writes to the node and the model. Most notes are in a few slots,
// which must evict some.
func (m *rankingModel) write(n *storetest.Node, rng *rand.Rand, notes []uint64, now int64, count int) {
	var ms []graph.Mutation
	var edits []graph.CounterEdit
	for range count {
		e := modelEdge{def: m.types[max(0, rng.Intn(8)-5)], src: uint64(1 + rng.Intn(30))}
		e.dst = notes[rng.Intn(1+rng.Intn(len(notes)))]
		if e.def.Symmetric {
			e.dst = uint64(31 + rng.Intn(30))
		}
		if m.hidden[graph.Vertex{Type: 1, ID: e.src}] || m.hidden[graph.Vertex{Type: e.def.To, ID: e.dst}] {
			continue
		}
		mut := graph.Mutation{Op: graph.OpDelete, Type: e.def.ID, Src: e.src, Dst: e.dst}
		delete(m.times, e)
		if rng.Intn(5) > 0 {
			age := time.Duration(rng.Int63n(int64(30*time.Hour))) - time.Minute
			mut.Op, mut.Time = graph.OpUpsert, now-age.Microseconds()
			m.times[e] = mut.Time
		}
		ms = append(ms, mut)
		if rng.Intn(4) == 0 {
			id, delta := notes[rng.Intn(len(notes))], rng.Int63n(9)-3
			m.views[id] += delta
			edits = append(edits, graph.CounterEdit{
				Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: id}, Metric: 1},
				Kind:    counter.Add, Value: delta,
			})
		}
	}
	n.MutateAll(ms)
	_, err := n.Store.EditCounters(context.Background(), edits)
	graphtest.Must(n.T, err)
}

func TestRankingsMatchModel(t *testing.T) {
	t.Parallel()
	seed := time.Now().UnixNano()
	t.Log("seed", seed)
	rng, ctx := rand.New(rand.NewSource(seed)), context.Background()
	var offset atomic.Int64
	now := func() time.Time { return time.Now().Add(time.Duration(offset.Load())) }
	parse := func(text string) *graph.Schema {
		s, err := graph.ParseSchema([]byte(text))
		graphtest.Must(t, err)
		return s
	}
	n := storetest.NewNode(t, true, func(c *store.Config) {
		c.Schema, c.Shards, c.Now, c.Retention = parse(rankedTypes), 1, now, graph.Retention{Entries: 3000}
	})
	var notes []uint64
	for id := uint64(1); len(notes) < 1800; id++ {
		if slot := graph.SlotOf(graph.Vertex{Type: 2, ID: id}); slot%1024 == 7 || id%400 == 0 {
			notes = append(notes, id)
		}
	}
	rng.Shuffle(len(notes), func(i, j int) { notes[i], notes[j] = notes[j], notes[i] })
	m := &rankingModel{
		n.Config.Schema.EdgeTypes(), map[modelEdge]int64{}, map[uint64]int64{}, map[graph.Vertex]bool{},
	}
	write := func(count int) { m.write(n, rng, notes, now().UnixMicro(), count) }
	verify := func(step string) {
		t.Helper()
		for _, def := range n.Store.Meta().Schema().Rankings() {
			poll.Until(t, def.Name+" matches the model after "+step, func() bool {
				start := now().Add(-def.Window)
				got, err := n.Router().Ranking(ctx, def, graph.MaxRankingSize)
				graphtest.Must(t, err)
				if def.Window != 0 && got.Since <= start.Add(-time.Hour).UnixMicro() {
					t.Fatalf("the window starts at %v, over an hour before %v", time.UnixMicro(got.Since), start)
				}
				same := slices.Equal(got.Entries, m.ranking(def.Name, got.Since))
				if !same {
					time.Sleep(100 * time.Millisecond)
				}
				return same
			})
		}
	}
	setHidden := func(v graph.Vertex, op graph.VertexOp, want graph.VertexState) {
		poll.Until(t, "the vertex job has ended", func() bool {
			job, err := storetest.VertexJob(ctx, n.Store, graph.JobRequest{Op: op, Vertex: v})
			graphtest.Must(t, err)
			return job.State == want
		})
		m.hidden[v] = op == graph.VertexHide
	}

	write(5000)
	next, err := n.Store.Meta().Schema().Successor(parse(rankedSchema))
	graphtest.Must(t, err)
	n.Store.Meta().ObserveSchema(next)
	verify("adding the rankings")

	write(600)
	setHidden(graph.Vertex{Type: 1, ID: 3}, graph.VertexHide, graph.VertexHidden)
	setHidden(graph.Vertex{Type: 2, ID: notes[0]}, graph.VertexHide, graph.VertexHidden)
	mostViewed := graph.Vertex{Type: 2, ID: m.ranking("viewed", 0)[0].ID}
	setHidden(mostViewed, graph.VertexHide, graph.VertexHidden)
	verify("hiding")

	write(300)
	n.SplitRandomShard(rng, 1)
	offset.Add(int64(5 * time.Hour))
	verify("a split and a move of the window")

	n.Config.Owners, n.Config.Replicas = n.Store.Meta().Owners(), []uint32{0, 1}
	n.Close()
	if _, err := n.State.Get(nil, codec.RankingCheckpointKey(0, next.Rankings()[0].Key)); err != nil {
		t.Fatalf("the node saved no checkpoint: %v", err)
	}
	n.Open()
	write(600)
	setHidden(graph.Vertex{Type: 1, ID: 3}, graph.VertexUnhide, graph.VertexActive)
	setHidden(mostViewed, graph.VertexUnhide, graph.VertexActive)
	verify("a restart")
	n.Check()

	offset.Add(int64(20 * time.Hour))
	write(4000)
	verify("more writes than the change log holds")
}

func TestRankingNeedsEveryShardAndOneWindow(t *testing.T) {
	t.Parallel()
	schema, err := graph.ParseSchema([]byte(rankedTypes + "rankings: [{name: hot, count: liked_by, window: 24m}]"))
	graphtest.Must(t, err)
	start, ctx := time.Now().Truncate(time.Minute), context.Background()
	pair := storetest.NewPair(t, func(node int, c *store.Config) {
		c.Schema, c.Now = schema, func() time.Time { return start.Add(time.Duration(node) * time.Minute) }
	})
	var ms []graph.Mutation
	var want []graph.RankedVertex
	since := start.Add(-23 * time.Minute).UnixMicro()
	for id := uint64(1); id <= 20; id++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1, Dst: id, Time: since},
			graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 2, Dst: id, Time: since - 1})
		want = append(want, graph.RankedVertex{ID: id, Count: 1})
	}
	_, _, err = pair.Routers[0].Mutate(ctx, ms, graph.WaitBoth)
	graphtest.Must(t, err)
	def := pair.Nodes[0].Store.Meta().Schema().Rankings()[0]
	poll.Until(t, "the node with the slower clock uses the later window", func() bool {
		got, err := pair.Routers[0].Ranking(ctx, def, 100)
		graphtest.Must(t, err)
		wrongCount := len(got.Entries) > 0 && got.Entries[0].Count != 1
		if got.Since != since || wrongCount {
			t.Fatalf("got %+v, want the window that starts at %d", got, since)
		}
		return slices.Equal(got.Entries, want)
	})

	graphtest.Must(t, pair.Nodes[1].Store.Replicas.Get(3).Group().Close())
	cfg := pair.Configs[0]
	cfg.Timeout = 50 * time.Millisecond
	got, err := router.New(cfg).Ranking(ctx, def, 100)
	if !graph.CanRetryRead(err) && !errors.Is(err, graph.ErrRankingNotReady) {
		t.Fatalf("with a stopped shard: got %+v and error %v, want a retryable error", got, err)
	}
}

// Neither a bulk load, a restore nor the expiry of a metric is in the change log.
func TestRankingsSeeUnloggedChanges(t *testing.T) {
	t.Parallel()
	schema, err := graph.ParseSchema([]byte(graph.DefaultSchema().YAML() +
		"rankings: [{name: liked, count: liked_by}, {name: viewed, metric: views}]"))
	graphtest.Must(t, err)
	n := storetest.NewNode(t, true, func(c *store.Config) {
		c.Schema, c.Shards, c.MaxStaleness = schema, 2, 10*time.Millisecond
	})
	await := func(name string, want ...graph.RankedVertex) {
		t.Helper()
		poll.Until(t, fmt.Sprint(name, " starts with ", want), func() bool {
			def, _ := n.Store.Meta().Schema().Ranking(name)
			got, err := n.Router().Ranking(t.Context(), def, 1)
			graphtest.Must(t, err)
			return slices.Equal(got.Entries, want)
		})
	}
	setViews := func(id uint64, value int64) {
		_, err := n.Store.EditCounters(t.Context(), []graph.CounterEdit{{
			Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: id}, Metric: 1},
			Kind:    counter.Add, Value: value,
		}})
		graphtest.Must(t, err)
	}
	setViews(1, 5)
	a := verifiedArchive(t, takeBackup(n, 1))
	await("liked")

	l := beginLoad(n)
	l.ingest(l.parts)
	graphtest.Must(t, l.commit())
	l.wait()
	await("liked", graph.RankedVertex{ID: 0, Count: int64(len(l.model.List(l.def.InverseList(0))))})

	setViews(3, 7)
	await("viewed", graph.RankedVertex{ID: 3, Count: 7})
	n = restoreLike(n, a, 1<<20)
	await("liked")
	await("viewed", graph.RankedVertex{ID: 1, Count: 5})
}

// The notes have no edges, so only their jobs tell a ranking that they have been hidden or unhidden.
func TestRankingOfMetricOmitsHiddenVertices(t *testing.T) {
	t.Parallel()
	schema, err := graph.ParseSchema([]byte(rankedTypes + "rankings: [{name: viewed, metric: views}]"))
	graphtest.Must(t, err)
	n := storetest.NewNode(t, true, func(c *store.Config) { c.Schema, c.Shards = schema, 1 })

	note := func(id uint64) graph.Vertex { return graph.Vertex{Type: 2, ID: id} }
	addViews := func(id uint64, views int64) {
		_, err := n.Store.EditCounters(t.Context(), []graph.CounterEdit{{
			Counter: graph.CounterRef{Vertex: note(id), Metric: 1}, Kind: counter.Add, Value: views,
		}})
		graphtest.Must(t, err)
	}
	hide := func(id uint64) {
		startJob(n, graph.VertexHide, note(id))
		waitForVertexState(t, n, note(id), graph.VertexHidden)
	}
	unhide := func(id uint64) {
		startJob(n, graph.VertexUnhide, note(id))
		waitForVertexState(t, n, note(id), graph.VertexActive)
	}
	await := func(want string) {
		t.Helper()
		poll.UntilSuccess(t, "the ranking is "+want, func() error {
			got, err := n.Router().Ranking(t.Context(), n.Store.Meta().Schema().Rankings()[0], 10)
			if fmt.Sprint(got.Entries) != want {
				return fmt.Errorf("got %v and the error %v", got.Entries, err)
			}
			return nil
		})
	}

	addViews(1, 9)
	addViews(2, 5)
	await("[{1 9} {2 5}]")

	hide(1)
	await("[{2 5}]")
	addViews(1, 1)
	addViews(2, 1)
	await("[{2 6}]")

	// Neither the checkpoint nor a scan after the restore finds the hidden note.
	backup := verifiedArchive(t, takeBackup(n, 1))
	n.Reopen()
	await("[{2 6}]")

	unhide(1)
	await("[{1 10} {2 6}]")

	n = restoreLike(n, backup, 1<<20)
	await("[{2 6}]")
	unhide(1)
	hide(2)
	n.SplitRandomShard(rand.New(rand.NewSource(1)), 1)
	await("[{1 10}]")
}
