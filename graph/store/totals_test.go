package store_test

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

const totalsSchema = `
vertices:
  - {name: user, metrics: [{name: likes_received, derived: {sum: like, over: published}}]}
  - {name: note, metrics: [{name: views}, {name: shares, periods: {step: 1d, keep: 9d}}]}
  - {name: comment}
edges:
  - {name: like, from: user, to: [note, comment]}
  - {name: published, from: user, to: note}
  - {name: friend, from: user, to: user, symmetric: true}
  - {name: follow, from: user, to: user}
`

// totalsModel computes the totals of totalsSchema from all edges and metrics.
type totalsModel struct {
	*storetest.Node
	rng     *rand.Rand
	edges   map[graph.EdgeName]bool
	metrics map[graph.CounterRef]int64
	hidden  map[graph.Vertex]bool
}

func newTotalsModel(t *testing.T, inMemory bool, retention graph.Retention) *totalsModel {
	seed := time.Now().UnixNano()
	t.Log("seed", seed)
	schema, err := graph.ParseSchema([]byte(totalsSchema))
	graphtest.Must(t, err)

	return &totalsModel{
		Node: storetest.NewNode(t, inMemory, func(c *store.Config) {
			c.Schema, c.Shards, c.Retention = schema, 2, retention
		}),
		rng:     rand.New(rand.NewSource(seed)),
		edges:   map[graph.EdgeName]bool{},
		metrics: map[graph.CounterRef]int64{},
		hidden:  map[graph.Vertex]bool{},
	}
}

func (m *totalsModel) schema() *graph.Schema { return m.Store.Meta().Schema() }

// ends returns the vertices of an edge, and its type, which is nil if it has been dropped.
func (m *totalsModel) ends(e graph.EdgeName) (def *graph.EdgeTypeDef, src, dst graph.Vertex) {
	def, ok := m.schema().EdgeTypeByID(e.Type)
	if !ok {
		return nil, src, dst
	}
	return def, graph.Vertex{Type: def.From, ID: e.Src}, graph.Vertex{Type: def.To, ID: e.Dst}
}

// write makes count random writes of edges, and about as many of metrics.
func (m *totalsModel) write(count int) {
	types := m.schema().EdgeTypes()
	var ms []graph.Mutation
	var edits []graph.CounterEdit
	for range count {
		e := graph.EdgeName{Type: types[m.rng.Intn(len(types))].ID, Src: m.rng.Uint64() % 25, Dst: m.rng.Uint64() % 25}
		def, src, dst := m.ends(e)
		isInvalid := def.Symmetric && src == dst
		if m.hidden[src] || m.hidden[dst] || isInvalid {
			continue
		}

		mutation := graph.Mutation{Op: graph.OpUpsert, Type: e.Type, Src: e.Src, Dst: e.Dst}
		if def.Symmetric {
			e.Src, e.Dst = min(e.Src, e.Dst), max(e.Src, e.Dst)
		}
		m.edges[e] = true
		if m.rng.Intn(3) == 0 {
			mutation.Op = graph.OpDelete
			delete(m.edges, e)
		}
		ms = append(ms, mutation)

		if note := (graph.Vertex{Type: 2, ID: e.Dst}); !m.hidden[note] {
			edits = append(edits, m.edit(note))
		}
	}

	m.MutateAll(ms)
	unrelated := graph.CounterEdit{Counter: graph.CounterRef{Key: "free"}, Kind: counter.Add, Value: 1}
	results, err := m.Store.EditCounters(m.T.Context(), append(edits, unrelated))
	graphtest.Must(m.T, err)
	for _, res := range results {
		graphtest.Must(m.T, res.Err)
	}
}

// edit returns a random edit of a note's metric, and applies it to the model.
func (m *totalsModel) edit(note graph.Vertex) graph.CounterEdit {
	metrics := m.schema().Metrics(note.Type)
	c := graph.CounterRef{Vertex: note, Metric: metrics[m.rng.Intn(len(metrics))].ID}
	value := m.rng.Int63n(20) - 6

	switch m.rng.Intn(8) {
	case 0:
		delete(m.metrics, c)
		return graph.CounterEdit{Counter: c, Kind: counter.Remove}
	case 1:
		m.metrics[c] = value
		return graph.CounterEdit{Counter: c, Kind: counter.Put, Value: value}
	}
	m.metrics[c] += value
	return graph.CounterEdit{Counter: c, Kind: counter.Add, Value: value}
}

func (m *totalsModel) runJob(t *testing.T, op graph.VertexOp, v graph.Vertex) {
	startJob(m.Node, op, v)
	m.hidden[v] = op == graph.VertexHide
	if op == graph.VertexHide {
		waitForVertexState(t, m.Node, v, graph.VertexHidden)
		return
	}

	waitForVertexState(t, m.Node, v, graph.VertexActive)
	if op == graph.VertexDelete {
		maps.DeleteFunc(m.metrics, func(c graph.CounterRef, _ int64) bool { return c.Vertex == v })
		maps.DeleteFunc(m.edges, func(e graph.EdgeName, _ bool) bool {
			_, src, dst := m.ends(e)
			return src == v || dst == v
		})
	}
}

// want returns the totals that are not 0, with the names that readTotals uses.
func (m *totalsModel) want() map[string]int64 {
	want := map[string]int64{}
	likes, authors := map[graph.Vertex]int64{}, map[graph.Vertex]int64{}
	for e := range m.edges {
		def, src, dst := m.ends(e)
		if def == nil || m.hidden[src] || m.hidden[dst] {
			continue
		}

		want[def.Name+">"+m.schema().VertexTypeName(def.To)]++
		switch def.Name {
		case "like":
			likes[dst]++
		case "published":
			authors[dst]++
		}
	}

	for note, n := range authors {
		want["user.likes_received"] += n * likes[note]
	}
	for c, value := range m.metrics {
		if def, ok := m.schema().MetricByID(c.Vertex.Type, c.Metric); ok {
			want["note."+def.Name] += value
		}
	}

	maps.DeleteFunc(want, func(_ string, n int64) bool { return n == 0 })
	return want
}

func readTotals(r *router.Router, n *storetest.Node) (map[string]int64, error) {
	schema := n.Store.Meta().Schema()
	totals, err := r.Totals(n.T.Context(), schema)
	got := map[string]int64{}
	for _, def := range schema.EdgeTypes() {
		got[def.Name+">"+schema.VertexTypeName(def.To)] = totals.Edges(def)
	}
	for _, v := range schema.VertexTypes() {
		for _, def := range schema.Metrics(v.ID) {
			sum, fits := totals.Metric(v.ID, def.ID)
			if !fits {
				err = errors.Join(err, graph.ErrOverflow)
			}
			got[v.Name+"."+def.Name] = sum
		}
	}

	maps.DeleteFunc(got, func(_ string, n int64) bool { return n == 0 })
	return got, err
}

func awaitTotals(n *storetest.Node, step string, want map[string]int64) {
	n.T.Helper()
	poll.UntilSuccess(n.T, "the totals are right after "+step, func() error {
		if got, err := readTotals(n.Router(), n); err != nil || !maps.Equal(got, want) {
			time.Sleep(50 * time.Millisecond)
			return fmt.Errorf("got %v and the error %v, want %v", got, err, want)
		}
		return nil
	})
}

func totalsCheckpointKey(shard uint32) []byte {
	return codec.RankingCheckpointKey(shard, codec.TotalsKey)
}

// stop closes the node, and returns the checkpoint of each shard.
func (m *totalsModel) stop() map[uint32]codec.TotalsCheckpoint {
	m.Config.Owners, m.Config.Replicas = m.Store.Meta().Owners(), nil
	m.Close()

	saved := map[uint32]codec.TotalsCheckpoint{}
	for _, shard := range m.Config.Owners {
		m.Config.Replicas = append(m.Config.Replicas, shard.Shard)
		row, err := m.State.Get(nil, totalsCheckpointKey(shard.Shard))
		graphtest.Must(m.T, err)
		saved[shard.Shard], err = codec.DecodeTotalsCheckpoint(row)
		graphtest.Must(m.T, err)
	}
	return saved
}

// startFrom opens the node with exactly the given checkpoints, as if it had crashed after it saved them.
func (m *totalsModel) startFrom(saved map[uint32]codec.TotalsCheckpoint) {
	b := m.State.NewBatch()
	defer b.Close()
	for _, shard := range m.Config.Replicas {
		if c, ok := saved[shard]; ok {
			graphtest.Must(m.T, b.Set(totalsCheckpointKey(shard), c.Encode()))
		} else {
			graphtest.Must(m.T, b.Delete(totalsCheckpointKey(shard)))
		}
	}
	graphtest.Must(m.T, b.Commit(kv.NoSync))
	m.Open()
}

// addFalseViews adds a view to each slot of the checkpoints. Only a scan of the slot removes it.
func addFalseViews(saved map[uint32]codec.TotalsCheckpoint) {
	for _, c := range saved {
		for i := range c.Slots {
			c.Slots[i].Totals.Replace(graph.MetricTotal(2, 1), 0, 1)
		}
	}
}

func TestTotalsMatchModel(t *testing.T) {
	t.Parallel()
	m := newTotalsModel(t, false, graph.Retention{})
	verify := func(step string) {
		t.Helper()
		awaitTotals(m.Node, step, m.want())
	}
	verify("the start")

	m.write(1500)
	m.runJob(t, graph.VertexHide, graph.Vertex{Type: 1, ID: 3})
	m.runJob(t, graph.VertexHide, graph.Vertex{Type: 2, ID: 4})
	m.runJob(t, graph.VertexDelete, graph.Vertex{Type: 1, ID: 5})
	m.runJob(t, graph.VertexDelete, graph.Vertex{Type: 2, ID: 6})
	verify("hides and deletions")

	twoShards := m.Config
	for child := uint32(2); child < 5; child++ {
		m.write(200)
		m.SplitRandomShard(m.rng, child)
	}
	m.write(200)
	verify("splits")
	m.Check()

	m.write(200)
	m.Config.Owners, m.Config.Replicas = m.Store.Meta().Owners(), []uint32{0, 1, 2, 3, 4}
	m.Reopen()
	m.runJob(t, graph.VertexUnhide, graph.Vertex{Type: 1, ID: 3})
	verify("a restart")

	backup := verifiedArchive(t, takeBackup(m.Node, 1))
	m.Config = twoShards
	m.Node = restoreLike(m.Node, backup, 1<<20)
	verify("a restore into fewer shards")

	smaller := strings.NewReplacer("to: [note, comment]", "to: [note]", "{name: views}, ", "").Replace(totalsSchema)
	file, err := graph.ParseSchema([]byte(smaller))
	graphtest.Must(t, err)
	next, err := m.schema().Successor(file)
	graphtest.Must(t, err)
	m.Store.Meta().ObserveSchema(next)
	verify("dropping a type and a metric")

	m.write(200)
	verify("more writes")
	m.Check()
}

func TestRestartAndSplitDoNotScanForTotals(t *testing.T) {
	t.Parallel()
	m := newTotalsModel(t, true, graph.Retention{})
	m.write(500)
	awaitTotals(m.Node, "the first writes", m.want())

	saved := m.stop()
	addFalseViews(saved)
	m.startFrom(saved)
	m.write(300)
	m.SplitRandomShard(m.rng, 2)
	m.write(300)

	unscanned := m.want()
	unscanned["note.views"] += graph.NumSlots
	awaitTotals(m.Node, "a restart and a split", unscanned)

	m.stop()
	m.startFrom(saved)
	awaitTotals(m.Node, "a restart from before the split", unscanned)

	report, err := m.Store.Checker.Check(t.Context(), nil)
	graphtest.Must(t, err)
	if report.Faults != 3 || !strings.Contains(report.Findings[0], `the totals of ["note.views"] did not match`) {
		t.Fatalf("got the findings %q, want wrong views in each of 3 shards", report.Findings)
	}
	awaitTotals(m.Node, "a check", m.want())
	m.Check()
}

func TestTotalsIgnoreCheckpointThatLogDoesNotContinue(t *testing.T) {
	t.Parallel()
	for name, invalidate := range map[string]func(*totalsModel, *codec.TotalsCheckpoint){
		"trimmed":        func(m *totalsModel, _ *codec.TotalsCheckpoint) { m.write(2000) },
		"lost positions": func(_ *totalsModel, c *codec.TotalsCheckpoint) { c.Position += 1 << 20 },
		"lost timeline":  func(_ *totalsModel, c *codec.TotalsCheckpoint) { c.Timeline++ },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newTotalsModel(t, true, graph.Retention{Entries: 1000})
			m.write(100)
			awaitTotals(m.Node, "the first writes", m.want())

			saved := m.stop()
			addFalseViews(saved)
			m.Open()
			for shard, c := range saved {
				invalidate(m, &c)
				saved[shard] = c
			}
			awaitTotals(m.Node, "more writes", m.want())

			m.stop()
			m.startFrom(saved)
			if got, err := readTotals(m.Router(), m.Node); err != nil || !maps.Equal(got, m.want()) {
				t.Fatalf("the first result is %v with the error %v, want %v", got, err, m.want())
			}
		})
	}
}

func TestTotalsIncludeBulkLoadOnceItIsCommitted(t *testing.T) {
	t.Parallel()
	n := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2 })
	l := beginLoad(n)
	l.ingest(l.parts)

	// The scan must skip the staged lists.
	b := n.State.NewBatch()
	defer b.Close()
	n.Close()
	graphtest.Must(t, errors.Join(
		b.Delete(totalsCheckpointKey(0)), b.Delete(totalsCheckpointKey(1)), b.Commit(kv.NoSync)))
	n.Open()
	awaitTotals(n, "staging", map[string]int64{})

	graphtest.Must(t, l.commit())
	l.wait()
	awaitTotals(n, "the commit", map[string]int64{"like>note": int64(len(l.model))})
}

func TestTotalsRefuseOverflowAndRecoverFromIt(t *testing.T) {
	t.Parallel()
	m := newTotalsModel(t, true, graph.Retention{})
	awaitTotals(m.Node, "the start", m.want())
	setViews := func(id uint64, value int64) {
		c := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: id}, Metric: 1}
		_, err := m.Store.EditCounters(t.Context(), []graph.CounterEdit{{Counter: c, Kind: counter.Put, Value: value}})
		graphtest.Must(t, err)
	}

	setViews(1, math.MaxInt64)
	setViews(2, math.MaxInt64)
	poll.Until(t, "the sum is refused", func() bool {
		_, err := readTotals(m.Router(), m.Node)
		return errors.Is(err, graph.ErrOverflow)
	})

	setViews(1, math.MinInt64) // The Delta of this change wraps around.
	awaitTotals(m.Node, "lowering a metric", map[string]int64{"note.views": -1})
}

// The first result after the schema change must wait for the backfill.
func TestTotalsAndRankingsWaitForBackfill(t *testing.T) {
	t.Parallel()
	m := newTotalsModel(t, true, graph.Retention{})
	var ms []graph.Mutation
	for note := range uint64(20_000) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: m.EdgeType("published"), Src: 1, Dst: note},
			graph.Mutation{Op: graph.OpAdd, Type: m.EdgeType("like"), Src: 2, Dst: note})
	}
	m.MutateAll(ms)
	want := map[string]int64{"published>note": 20_000, "like>note": 20_000, "user.likes_received": 20_000}
	awaitTotals(m.Node, "the writes", want)

	file, err := graph.ParseSchema([]byte(strings.Replace(totalsSchema, "over: published}}",
		"over: published}}, {name: again, derived: {sum: like, over: published}}", 1) +
		"rankings: [{name: again, metric: again}]"))
	graphtest.Must(t, err)
	next, err := m.schema().Successor(file)
	graphtest.Must(t, err)
	m.Store.Meta().ObserveSchema(next)

	var ranked sync.WaitGroup
	defer ranked.Wait()
	ranked.Go(func() {
		got, err := m.Router().Ranking(t.Context(), next.Rankings()[0], 1)
		if want := []graph.RankedVertex{{ID: 1, Count: 20_000}}; !slices.Equal(got.Entries, want) {
			t.Errorf("got the ranking %v and the error %v, want %v", got.Entries, err, want)
		}
	})

	got, err := readTotals(m.Router(), m.Node)
	graphtest.Must(t, err)
	for _, r := range m.Store.Replicas.All() {
		if v := r.Views.Peek(); v.Schema.Version != next.Version || len(v.Backfills) > 0 {
			t.Errorf("got totals before shard %d had finished its backfill", r.ID)
		}
	}
	want["user.again"] = 20_000
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestTotalsNeedEveryShard(t *testing.T) {
	t.Parallel()
	pair := storetest.NewPair(t)
	var ms []graph.Mutation
	for id := range uint64(50) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: pair.Nodes[0].EdgeType("like"), Src: id, Dst: 1})
	}
	_, _, err := pair.Routers[0].Mutate(t.Context(), ms, graph.WaitBoth)
	graphtest.Must(t, err)
	poll.Until(t, "the totals include both nodes", func() bool {
		got, _ := readTotals(pair.Routers[0], pair.Nodes[0])
		return got["like>note"] == 50
	})

	graphtest.Must(t, pair.Nodes[1].Store.Replicas.Get(3).Group().Close())
	cfg := pair.Configs[0]
	cfg.Timeout = 50 * time.Millisecond
	got, err := readTotals(router.New(cfg), pair.Nodes[0])
	if !graph.CanRetryRead(err) && !errors.Is(err, graph.ErrTotalsNotReady) {
		t.Fatalf("with a stopped shard: got %v and the error %v, want a retryable error", got, err)
	}
}
