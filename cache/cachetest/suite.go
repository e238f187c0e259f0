package cachetest

import (
	"bytes"
	"context"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Stack is the set of cache tiers under test.
type Stack struct {
	Source cache.Source
	// Feed, if non-nil, applies all outstanding changes to the tiers.
	Feed func(t *testing.T)
}

// stalenessBound is long enough that the results of polling storage never expire during a test.
const stalenessBound = time.Hour

// Run runs the conformance suite. It calls build to create the cache tiers, then checks that cached
// reads return the same results as direct reads of the Model.
func Run(t *testing.T, build func(t *testing.T, m *Model) Stack) {
	for _, c := range []struct {
		name string
		run  func(*testing.T, *harness)
	}{
		{"Empty", testEmpty},
		{"OwnWrites", testOwnWrites},
		{"NewestEdgesCutoff", testNewestEdgesCutoff},
		{"NewestRemoved", testNewestRemoved},
		{"BackDated", testBackDated},
		{"LargeNumbers", testLargeNumbers},
		{"Metrics", testMetrics},
		{"Properties", testProperties},
		{"Labels", testLabels},
		{"Pages", testPages},
		{"BigBatch", testBigBatch},
		{"Random", testRandom},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := NewModel(8)
			w := &harness{t: t, m: m, s: build(t, m)}
			w.follower = cache.NewLogFollower(m, stalenessBound, 1<<20)
			w.reader = NewReader(m, w.s.Source, w.follower)

			for s := range m.Slots { // Read every slot once, because the follower ignores unread slots.
				w.read(has(Like(uint64(s)), 1))
			}
			c.run(t, w)
		})
	}
}

type harness struct {
	t        *testing.T
	m        *Model
	s        Stack
	follower *cache.LogFollower
	reader   *Reader
	token    graph.Token
}

// write applies each change as a separate log entry and updates the session token.
func (h *harness) write(cs ...graph.Change) {
	for _, c := range cs {
		h.m.Apply(c)
	}
	h.seeAll(cs)
}

func (h *harness) seeAll(cs []graph.Change) {
	for _, c := range cs {
		s := h.m.SlotOf(c.List.Vertex)
		h.token.Observe(s, h.m.Last(s))
	}
}

// sync applies pending changes to the cache tiers and polls the model for its latest change log positions.
func (h *harness) sync() {
	if h.s.Feed != nil {
		h.s.Feed(h.t)
	}
	if err := h.follower.PollOnce(context.Background()); err != nil {
		h.t.Fatal(err)
	}
}

// readRounds is enough repetitions of a read to exercise missing, newly filled and already cached entries.
const readRounds = 3

// read runs queries with the session token and compares the results with the model.
func (h *harness) read(qs ...Query) {
	h.t.Helper()

	for i := range qs {
		qs[i].Slot = h.m.SlotOf(qs[i].List.Vertex)
	}

	want := make([]Result, len(qs))
	for i := range qs {
		want[i] = evaluate(&qs[i], h.m.edgesOf(qs[i].List), h.m.valueOf(&qs[i]))
	}

	for round := range readRounds {
		results := make([]Result, len(qs))
		if _, err := h.reader.Read(context.Background(), Options{Token: h.token}, qs, results); err != nil {
			h.t.Fatal(err)
		}
		for i := range qs {
			if !equalResults(&results[i], &want[i]) {
				h.t.Fatalf("Read of %s in round %d = %+v, want %+v", describe(&qs[i]), round, results[i], want[i])
			}
		}
	}
}

func (m *Model) edgesOf(l graph.ListKey) []cache.Edge {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.edges(l)
}

func (m *Model) valueOf(q *Query) cache.Field {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.value(q)
}

// Like returns the list of a user's likes.
func Like(id uint64) graph.ListKey {
	return graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: id}, Type: 1}
}

// Add returns a change that adds an edge.
func Add(l graph.ListKey, neighbor uint64, time int64) graph.Change {
	return graph.Change{Kind: graph.EdgeAdded, List: l, Edge: edgelist.Edge{Neighbor: neighbor, Time: time}}
}

// Remove returns a change that deletes an edge.
func Remove(l graph.ListKey, neighbor uint64) graph.Change {
	return graph.Change{Kind: graph.EdgeDeleted, List: l, Edge: edgelist.Edge{Neighbor: neighbor}}
}

// Update returns a change that sets the time of an edge.
func Update(l graph.ListKey, neighbor uint64, time int64) graph.Change {
	return graph.Change{Kind: graph.EdgeUpdated, List: l, Edge: edgelist.Edge{Neighbor: neighbor, Time: time}}
}

// Set returns a change that sets a metric, or deletes it if f is cache.Absent.
func Set(v graph.Vertex, metric graph.Metric, f cache.Field) graph.Change {
	return graph.Change{
		Kind:    graph.CounterChanged,
		List:    graph.ListKey{Vertex: v},
		Counter: graph.CounterRef{Vertex: v, Metric: metric},
		Value:   int64(f),
		Deleted: f == cache.Absent,
	}
}

// WithAttributes gives the edge of c properties of the given size, and a label for each letter of labels.
func WithAttributes(c graph.Change, size int, labels string) graph.Change {
	data := bytes.Repeat([]byte("p"), size)
	c.Edge.Props = edgelist.Attributes{Labels: strings.Split(labels, ""), Data: data}.Encode()
	return c
}

// WithRandomAttributes may give attributes to an added or updated edge. Some are too long to be cached, and two edges
// can have more labels than a cache counts.
func WithRandomAttributes(r *rand.Rand, c graph.Change) graph.Change {
	if c.Kind != graph.EdgeAdded && c.Kind != graph.EdgeUpdated {
		return c
	}

	sizes := []int{0, 0, 0, 3, 9, graph.MaxFillProps + 1}
	labels := []string{"", "", "a", "b", "ab", "cdefghijk", "lmnopqrst"}
	return WithAttributes(c, sizes[r.IntN(len(sizes))], labels[r.IntN(len(labels))])
}

// FeedPage returns a column of each kind of lookup. The IDs replace the vertex of l, or are neighbors in l.
func (m *Model) FeedPage(l graph.ListKey, label string, ids ...uint64) (qs []Query) {
	for _, q := range []Query{
		{Kind: CountEdges}, {Kind: CountEdges, Label: label}, {Kind: ReadMetric, Metric: 1}, {Kind: HasEdge},
		{Kind: GetEdge}, {Kind: TopLabels}, {Kind: Newest}, {Kind: Newest, Label: label},
	} {
		q.List = l
		q.Page = cache.PageQuery{Limit: 2}.AllTime()
		for _, id := range ids {
			if q.Kind == HasEdge || q.Kind == GetEdge {
				q.Neighbor = id
			} else {
				q.List.Vertex.ID = id
			}
			q.Slot = m.SlotOf(q.List.Vertex)
			qs = append(qs, q)
		}
	}
	return qs
}

func has(l graph.ListKey, neighbor uint64) Query {
	return Query{Kind: HasEdge, List: l, Neighbor: neighbor}
}

func count(l graph.ListKey) Query {
	return Query{Kind: CountEdges, List: l, Page: cache.PageQuery{}.AllTime()}
}

func page(l graph.ListKey, limit int) Query {
	return Query{Kind: ListPage, List: l, Page: cache.PageQuery{Limit: limit}.AllTime()}
}

func value(v graph.Vertex, metric graph.Metric) Query {
	return Query{Kind: ReadMetric, List: graph.ListKey{Vertex: v}, Metric: metric}
}

func testEmpty(t *testing.T, w *harness) {
	for range 2 {
		w.read(has(Like(1), 7), count(Like(1)), page(Like(1), 10), value(graph.Vertex{Type: 1, ID: 1}, 2))
		w.sync()
	}
}

func testOwnWrites(t *testing.T, w *harness) {
	l := Like(3)
	for i := range uint64(40) {
		w.write(Add(l, i+1, int64(i)))
		if i%3 == 0 {
			w.sync()
		}
		w.read(has(l, i+1), has(l, i+2), count(l), page(l, 5))
		if i%5 == 4 {
			w.write(Remove(l, i-1), Update(l, i, 1000))
			w.read(has(l, i-1), has(l, i), count(l), page(l, 50))
		}
	}
}

func testNewestEdgesCutoff(t *testing.T, w *harness) {
	l := Like(2)
	var cs []graph.Change
	for i := range int64(998) {
		cs = append(cs, Add(l, uint64(i+1), 10*i))
	}
	w.m.Apply(cs...)
	w.seeAll(cs)
	w.read(count(l))

	for i := int64(999); i <= 1503; i++ {
		w.write(Add(l, uint64(i), 10*i))
		if i > 1003 && i%97 != 0 {
			continue
		}

		for range 2 {
			w.read(has(l, 1), has(l, 2), has(l, uint64(i)), has(l, uint64(i)+1), count(l), page(l, 20),
				page(l, 998), page(l, 999), page(l, 1000), page(l, 1001))
			w.sync()
		}
	}
}

func testNewestRemoved(t *testing.T, w *harness) {
	l := Like(5)
	var cs []graph.Change
	for i := range int64(1300) {
		cs = append(cs, Add(l, uint64(i+1), i))
	}
	w.m.Apply(cs...)
	w.seeAll(cs)
	w.read(page(l, 10), count(l))
	w.sync()
	for i := 1300; i > 0; i-- {
		w.write(Remove(l, uint64(i)))
		if i%50 > 2 && i > 5 {
			continue
		}
		w.sync()
		w.read(page(l, 10), count(l), has(l, uint64(i)), has(l, uint64(max(1, i-1))), has(l, 1), page(l, 500))
	}
}

func testBackDated(t *testing.T, w *harness) {
	l := Like(6)
	for i := range int64(1100) {
		w.write(Add(l, uint64(i+1), 1000+i%7)) // Many edges share a timestamp.
	}
	w.read(page(l, 30), count(l))
	w.sync()

	for i, c := range []graph.Change{
		Add(l, 5000, 0), Add(l, 5001, 1003), Add(l, 1<<63, 1003), Add(l, 5002, -5), Add(l, 5003, 1000), Remove(l, 5000),
		Update(l, 5002, 1004),
		Update(l, 5001, -9),
		Remove(l, 5001), Remove(l, 3), Add(l, 3, 1003),
	} {
		w.write(c)
		if i%2 == 0 {
			w.sync()
		}
		w.read(page(l, 30), page(l, 700), page(l, 1000), count(l), has(l, c.Edge.Neighbor), has(l, 3), has(l, 5001))
	}
}

func testLargeNumbers(t *testing.T, w *harness) {
	l := Like(4)
	for i := range uint64(30) {
		w.write(Add(l, math.MaxUint64-1-i, 1_700_000_000_000_000+int64(i/3)), Add(l, 1<<63+i, math.MaxInt64-int64(i)),
			Add(l, 1<<53+i, math.MinInt64+int64(i)))
		if i%4 == 0 {
			w.sync()
		}
		w.read(page(l, 100), count(l), has(l, math.MaxUint64-1-i), has(l, 1<<63+i), has(l, 1<<53+i), has(l, 1<<53+i+1))
	}
	w.write(Remove(l, 1<<63), Remove(l, 1<<53+1))
	w.sync()
	w.read(page(l, 100), count(l), has(l, 1<<63), has(l, 1<<53), has(l, 1<<53+1))
}

func testMetrics(t *testing.T, w *harness) {
	v := graph.Vertex{Type: 2, ID: 9}
	set := func(metric graph.Metric, f cache.Field) graph.Change {
		return Set(v, metric, f)
	}

	all := []Query{
		value(v, 0), value(v, 1), value(v, 2), value(v, 3), count(graph.ListKey{Vertex: v, Type: 2, Dir: graph.In}),
	}
	w.read(all...)

	for i, c := range []graph.Change{
		set(1, 5), set(2, -7), set(1, 6), set(0, 1<<62), set(3, cache.FieldOf(math.MaxInt64)),
		set(2, cache.FieldOf(math.MinInt64+2)),
		set(1, cache.Absent), set(2, -1), set(1, 0),
		Add(graph.ListKey{Vertex: v, Type: 2, Dir: graph.In}, 4, 4), set(1, -1<<53-1),
	} {
		w.write(c)
		if i%2 == 0 {
			w.sync()
		}
		w.read(all...)
	}
}

// readSynced is like read, but first updates the cache. Exactly misses of the queries must go to storage.
func (h *harness) readSynced(misses int, qs ...Query) {
	h.t.Helper()
	h.sync()

	_, before := h.m.Calls()
	h.read(qs...)
	if _, after := h.m.Calls(); after-before != readRounds*misses {
		h.t.Errorf("got %d storage reads, want %d", after-before, readRounds*misses)
	}
}

func testProperties(t *testing.T, w *harness) {
	l := Like(7)
	w.write(Add(l, 1, 1), Add(l, 2, 2), Add(l, 3, 3))

	// Each update widens the cached list, until the attributes no longer fit.
	for size := range graph.MaxFillProps + 2 {
		c := WithAttributes(Update(l, 2, 2), size, "")
		w.write(c)

		misses := 0
		if len(c.Edge.Props) > graph.MaxFillProps {
			misses = 2
		}
		w.readSynced(misses, page(l, 5), Query{Kind: GetEdge, List: l, Neighbor: 2})
		w.readSynced(0, page(l, 1), Query{Kind: GetEdge, List: l, Neighbor: 1}, has(l, 2), count(l))
	}
}

func testLabels(t *testing.T, w *harness) {
	l := Like(2)
	for _, c := range []graph.Change{
		Add(l, 1, 1), WithAttributes(Add(l, 2, 2), 0, "ab"), WithAttributes(Update(l, 1, 1), 0, "a"),
		WithAttributes(Update(l, 2, 0), 0, "bz"), Remove(l, 2),
		WithAttributes(Add(l, 3, 3), 0, "abcdefgh"), WithAttributes(Add(l, 4, 4), 0, "ijklmnop"),
	} {
		w.write(c, Set(l.Vertex, 1, 1), Set(l.Vertex, 1, cache.Field(c.Edge.Time)), Set(l.Vertex, 2, 9))
		w.readSynced(0, w.m.FeedPage(l, "a", 1, 2, 3)...)
		w.readSynced(0, w.m.FeedPage(l, "z", 1, 2, 3)...)
	}

	// Only storage can count the 17th label or find the top labels.
	w.write(WithAttributes(Add(l, 5, 5), 0, "az"))
	w.readSynced(1, w.m.FeedPage(l, "a", 1, 2, 3)...)
	w.readSynced(2, w.m.FeedPage(l, "z", 1, 2, 3)...)
}

func testPages(t *testing.T, w *harness) {
	l := Like(1)
	for i := range int64(60) {
		w.write(Add(l, uint64(i*7919%61)+1, i/4))
	}
	w.sync()

	for _, limit := range []int{1, 7, 60, 100} {
		q := page(l, limit)
		for {
			results := make([]Result, 1)
			w.read(q)
			if _, err := w.reader.Read(context.Background(), Options{Token: w.token}, []Query{q}, results); err != nil {
				t.Fatal(err)
			}

			if !results[0].More {
				break
			}
			last := results[0].Edges[len(results[0].Edges)-1]
			q.Page.From = &last
		}
	}

	for _, since := range []int64{math.MinInt64, 0, 3, 14, 15} {
		for _, until := range []int64{0, 4, 14, math.MaxInt64} {
			for _, skip := range []uint64{0, 1, 13, 70} {
				q := page(l, 9)
				q.Page.Since = since
				q.Page.Until = until
				q.Page.Skip = skip

				c := q
				c.Kind = CountEdges
				w.read(q, c)
			}
		}
	}
}

func testBigBatch(t *testing.T, w *harness) {
	var qs []Query
	for i := range uint64(300) {
		w.m.Apply(Add(Like(i), i+1, int64(i)), Set(Like(i).Vertex, 1, cache.Field(i)))
		qs = append(qs, has(Like(i), i+1), count(Like(i)), value(Like(i).Vertex, 1), has(Like(i), 7))
		w.token.Observe(w.m.SlotOf(Like(i).Vertex), w.m.Last(w.m.SlotOf(Like(i).Vertex)))
	}
	w.read(qs...)
	w.sync()
	w.read(qs...)
}

func testRandom(t *testing.T, w *harness) {
	for seed := range uint64(6) {
		r := rand.New(rand.NewPCG(seed, 4))
		w.t.Logf("seed %d", seed)

		for range 300 {
			l := graph.ListKey{
				Vertex: graph.Vertex{Type: 1, ID: 10*seed + r.Uint64N(4)},
				Type:   graph.EdgeType(r.IntN(2)),
			}
			if r.IntN(4) == 0 {
				l.Dir = graph.In
			}

			neighbor := r.Uint64N(12)
			switch r.IntN(8) {
			case 0, 1, 2:
				w.write(WithRandomAttributes(r, Add(l, neighbor, r.Int64N(9))))
			case 3:
				w.write(Remove(l, neighbor))
			case 4:
				w.write(WithRandomAttributes(r, Update(l, neighbor, r.Int64N(9))))
			case 5:
				w.write(Set(l.Vertex, graph.Metric(r.IntN(3)), cache.Field(r.IntN(100))))
			case 6:
				w.sync()
				w.read(w.m.FeedPage(l, "a", l.Vertex.ID, neighbor, l.Vertex.ID+1)...)
			}

			q := page(l, r.IntN(14)+1)
			q.Page.Skip = r.Uint64N(3)
			old := count(l)
			old.Page.Since, old.Page.Until = r.Int64N(9), r.Int64N(9)
			w.read(has(l, neighbor), has(l, r.Uint64N(12)), count(l), q, old, value(l.Vertex, 1))
		}
	}
}
