package query_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// modelList returns the model's edges of a list in the given order and window.
func modelList(g *storetest.RandomGraph, l graph.ListKey, o graph.Order, w graph.Window) []edgelist.Edge {
	es := slices.DeleteFunc(g.Model.List(l), func(e edgelist.Edge) bool { return !query.InWindow(w, e.Time) })
	if o >= graph.IDAscending {
		slices.SortFunc(es, func(a, b edgelist.Edge) int { return cmp.Compare(a.Neighbor, b.Neighbor) })
	}
	if o == graph.NewestFirst || o == graph.IDDescending {
		slices.Reverse(es)
	}
	return es
}

// modelTraverse returns the depths of the vertices reached in the model, and the number of lists
// that a step limit truncated.
func modelTraverse(g *storetest.RandomGraph, q query.TraverseQuery) (depths map[graph.Vertex]int, truncated int) {
	s := g.Nodes[0].Store.Meta().Schema()
	depths = map[graph.Vertex]int{q.Start: 0}
	at := []graph.Vertex{q.Start}
	for d := 1; d <= q.Depth; d++ {
		st := q.Steps[min(d, len(q.Steps))-1]
		var next []graph.Vertex
		for _, x := range at {
			es := modelList(g, graph.ListKey{Vertex: x, Type: st.Type, Dir: st.Dir}, st.Order, st.Window)
			if len(es) > st.Limit {
				es = es[:st.Limit]
				truncated++
			}
			def, _ := s.EdgeTypeByID(st.Type)
			for _, e := range es {
				y := graph.Vertex{Type: def.NeighborType(st.Dir), ID: e.Neighbor}
				if _, ok := depths[y]; !ok {
					depths[y] = d
					next = append(next, y)
				}
			}
		}
		at = next
	}
	delete(depths, q.Start)
	return depths, truncated
}

func randomSteps(g *storetest.RandomGraph) []query.Step {
	steps := [][]query.Step{
		{{Type: g.Follow}},
		{{Type: g.Follow, Dir: graph.In}},
		{{Type: g.Follow}, {Type: g.Follow, Dir: graph.In}},
		{{Type: g.Like}, {Type: g.Like, Dir: graph.In}},
		{{Type: g.Follow}, {Type: g.Like}},
	}[g.Rand.Intn(5)]
	steps = slices.Clone(steps)
	for i := range steps {
		steps[i].Order = graph.Order(g.Rand.Intn(4))
		steps[i].Window = graph.AllTime()
		steps[i].Limit = 1 + g.Rand.Intn(80)
		if steps[i].Order < graph.IDAscending && g.Rand.Intn(3) == 0 {
			steps[i].Window.Since = int64(g.Rand.Intn(2000))
		}
	}
	return steps
}

func TestTraverseMatchesModel(t *testing.T) {
	g := storetest.NewRandomGraph(t, 1500, 11)
	totalTruncated := 0
	for i := range 60 {
		q := query.TraverseQuery{Start: g.Vertex("user", uint64(g.Rand.Intn(45))), Steps: randomSteps(g)}
		q.Depth = len(q.Steps)
		if len(q.Steps) == 1 {
			q.Depth += g.Rand.Intn(4)
		}
		want, truncated := modelTraverse(g, q)
		got := map[graph.Vertex]int{}
		depth := 0
		end, err := g.Routers[i%2].Traverse(context.Background(), linearizable, q, func(rs []query.Reached) error {
			for _, x := range rs {
				if _, twice := got[x.Vertex]; twice || x.Depth < depth {
					t.Fatalf("%+v: %v at depth %d after %d, twice: %v", q, x.Vertex, x.Depth, depth, twice)
				}
				depth = x.Depth
				got[x.Vertex] = depth
				fromPreviousDepth := x.From == q.Start
				if depth > 1 {
					fromPreviousDepth = want[x.From] == depth-1
				}
				if depth > 0 && !fromPreviousDepth {
					t.Fatalf("%+v: %v at depth %d from %v", q, x.Vertex, depth, x.From)
				}
			}
			return nil
		})
		graphtest.Must(t, err)
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Fatalf("%+v: reached\n%v, want\n%v", q, got, want)
		}
		reported := 0
		for _, c := range end.Truncations {
			reported += c.Vertices
			if c.By != query.StepLimit {
				t.Fatalf("%+v: truncated by limit %d, want StepLimit", q, c.By)
			}
		}
		if reported != truncated {
			t.Fatalf("%+v: %d lists truncated, want %d", q, reported, truncated)
		}
		totalTruncated += truncated
	}
	if totalTruncated == 0 {
		t.Fatal("no traversal was truncated")
	}
}

func TestTraverseReportsLimit(t *testing.T) {
	g := storetest.NewRandomGraph(t, 1000, 12)
	step := []query.Step{{Type: g.Follow, Window: graph.AllTime()}}
	for _, c := range []struct {
		q    query.TraverseQuery
		by   query.LimitKind
		most int
	}{
		{query.TraverseQuery{Steps: step, Depth: 4, Limit: 7}, query.VertexLimit, 7},
		{query.TraverseQuery{Steps: step, Depth: 4, MaxEdges: 9}, query.EdgeLimit, 9},
		{
			query.TraverseQuery{Steps: []query.Step{{Type: g.Follow, Window: graph.AllTime(), Limit: 2}}, Depth: 1},
			query.StepLimit, 2,
		},
	} {
		c.q.Start = g.Vertex("user", 5)
		n := 0
		end, err := g.Routers[0].Traverse(context.Background(), linearizable, c.q,
			func(rs []query.Reached) error { n += len(rs); return nil })
		graphtest.Must(t, err)
		if n > c.most || n == 0 || len(end.Truncations) == 0 || end.Truncations[len(end.Truncations)-1].By != c.by {
			t.Errorf("%+v: %d vertices, %+v", c.q, n, end.Truncations)
		}
		if end.Query.Limit == 0 || end.Query.MaxEdges == 0 || end.Query.Steps[0].Limit == 0 {
			t.Errorf("the result lacks the default limits: %+v", end.Query)
		}
	}
}

// countingLister counts ReadLists calls.
type countingLister struct {
	query.Lister
	n int
}

func (l *countingLister) ReadLists(
	ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
) (*graph.Token, error) {
	l.n++
	return l.Lister.ReadLists(ctx, ro, reads, runs)
}

// A hop over many short lists takes one round. Longer lists take only a few more.
func TestHopOverShortListsTakesOneRound(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	follow, like := w.EdgeType("follow"), w.EdgeType("like")
	user, _ := w.Store.Meta().Schema().VertexType("user")
	const friends = 600
	for _, c := range []struct {
		start   uint64
		likes   int // per friend
		between [2]int
	}{{1, 5, [2]int{2, 2}}, {2, 150, [2]int{3, 8}}} {
		var ms []graph.Mutation
		for i := range friends {
			friend := 1000*c.start + uint64(i)
			ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: c.start, Dst: friend, Time: 1})
			for k := range c.likes {
				ms = append(ms, graph.Mutation{
					Op: graph.OpAdd, Type: like, Src: friend, Dst: 1 + uint64(k), Time: int64(1 + k),
				})
			}
		}
		w.MutateAll(ms)
		lister := &countingLister{Lister: w.Router()}
		q := query.TraverseQuery{
			Start: graph.Vertex{Type: user, ID: c.start},
			Steps: []query.Step{{Type: follow, Window: graph.AllTime()}, {Type: like, Window: graph.AllTime()}},
		}
		reached := 0
		end, err := query.Traverse(context.Background(), w.Store.Meta(), lister, graph.ReadOptions{}, q,
			func(rs []query.Reached) error { reached += len(rs); return nil })
		graphtest.Must(t, err)
		if reached != friends+c.likes || len(end.Truncations) > 0 || end.Edges != friends*(1+c.likes) {
			t.Errorf("%d likes each: %d reached by %d edges, %+v", c.likes, reached, end.Edges, end.Truncations)
		}
		if lister.n < c.between[0] || lister.n > c.between[1] {
			t.Errorf("%d likes each: %d rounds, want %v", c.likes, lister.n, c.between)
		}
	}
}

func TestInvalidTraversalsAreRejected(t *testing.T) {
	g := storetest.NewRandomGraph(t, 10, 13)
	follow, like := query.Step{
		Type: g.Follow, Window: graph.AllTime(),
	}, query.Step{Type: g.Like, Window: graph.AllTime()}
	user := g.Vertex("user", 1)
	for field, q := range map[string]query.TraverseQuery{
		"steps":          {Start: user},
		"start.id":       {Start: graph.Vertex{Type: user.Type, ID: graph.MaxID + 1}, Steps: []query.Step{follow}},
		"start.type":     {Start: g.Vertex("note", 1), Steps: []query.Step{follow}},
		"steps[1].type":  {Start: user, Steps: []query.Step{like, follow}},
		"steps[0].type":  {Start: user, Steps: []query.Step{like}, Depth: 2},
		"depth":          {Start: user, Steps: []query.Step{follow}, Depth: query.MaxDepth + 1},
		"limit":          {Start: user, Steps: []query.Step{follow}, Limit: -1},
		"max_edges":      {Start: user, Steps: []query.Step{follow}, MaxEdges: query.MaxTraverseEdges + 1},
		"steps[0].limit": {Start: user, Steps: []query.Step{{Type: g.Follow, Window: graph.AllTime(), Limit: -1}}},
		"steps[0].order": {Start: user, Steps: []query.Step{{Type: g.Follow, Window: graph.AllTime(), Order: 9}}},
	} {
		_, err := g.Routers[0].Traverse(context.Background(), linearizable, q, nil)
		var invalid *graph.InvalidError
		if !errors.As(err, &invalid) || invalid.Field != field {
			t.Errorf("%s: %v", field, err)
		}
	}
}

func TestTraverseReportsTruncatedLongList(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	follow := w.EdgeType("follow")
	user, _ := w.Store.Meta().Schema().VertexType("user")
	for i, n := range []int{1001, 5000} {
		hub := uint64(100_000 * (i + 1))
		var ms []graph.Mutation
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: 1, Dst: hub, Time: 1})
		for k := range n {
			ms = append(ms, graph.Mutation{
				Op: graph.OpAdd, Type: follow, Src: hub, Dst: hub + 1 + uint64(k), Time: int64(2 + k),
			})
		}
		w.MutateAll(ms)
		l := graph.ListKey{Vertex: graph.Vertex{Type: user, ID: hub}, Type: follow, Dir: graph.Out}
		for _, limit := range []int{10, 1000, 0, query.MaxStepLimit} {
			q := query.TraverseQuery{
				Start: graph.Vertex{Type: user, ID: hub},
				Steps: []query.Step{{Type: follow, Window: graph.AllTime(), Limit: limit}},
			}
			reached := 0
			end, err := w.Router().Traverse(context.Background(), graph.ReadOptions{}, q,
				func(rs []query.Reached) error { reached += len(rs); return nil })
			graphtest.Must(t, err)
			upperBound := end.Query.Steps[0].Limit
			if reached != min(upperBound, n) || (len(end.Truncations) > 0) != (n > upperBound) {
				t.Errorf("limit %d with %d edges: reached %d vertices with truncations %+v",
					limit, n, reached, end.Truncations)
			}
			if c := w.Count(l, graph.AllTime()); c != uint64(n) || !w.Has(follow, hub, hub+1) {
				t.Errorf("limit %d: count = %d, want %d", limit, c, n)
			}
		}
		if got := w.List(graph.ListQuery{List: l, PageSize: 7, Window: graph.AllTime()}); len(got) != n {
			t.Errorf("pagination returned %d edges, want %d", len(got), n)
		}
	}
}

func TestTraversalIsBounded(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	follow := w.EdgeType("follow")
	user, _ := w.Store.Meta().Schema().VertexType("user")
	var ms []graph.Mutation
	edge := func(a, b uint64) {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: a, Dst: b, Time: int64(len(ms) + 1)})
	}
	for a := range uint64(200) {
		for b := range uint64(200) {
			edge(1+a, 1+b)
		}
	}
	edge(1001, 1002)
	edge(1002, 1001)
	edge(1003, 1003)
	many := testscale.RaiseForLong(50_000, 1_000_000)
	for k := range many {
		edge(2000, 10_000+uint64(k))
	}
	w.MutateAll(ms)
	steps := []query.Step{{Type: follow, Window: graph.AllTime()}}
	for _, c := range []struct {
		name         string
		start        uint64
		depth, limit int
		reached      int
		most         int // edges read
		deepest      int
	}{
		{"complete graph", 1, 6, 0, 199, 200 * 200, 1},
		{"ring", 1001, 6, 0, 1, 2, 1},
		{"self-loop", 1003, 6, 0, 0, 1, 0},
		{"one of a million", 2000, 10, 1, 1, query.MinRoundEdges, 1},
	} {
		seen := map[uint64]bool{}
		start := time.Now()
		q := query.TraverseQuery{
			Start: graph.Vertex{Type: user, ID: c.start}, Steps: steps, Depth: c.depth, Limit: c.limit,
		}
		end, err := w.Router().Traverse(context.Background(), graph.ReadOptions{}, q, func(rs []query.Reached) error {
			for _, x := range rs {
				if seen[x.Vertex.ID] || x.Depth > c.deepest {
					t.Errorf("%s: %v", c.name, x)
				}
				seen[x.Vertex.ID] = true
			}
			return nil
		})
		graphtest.Must(t, err)
		if len(seen) != c.reached || end.Edges > c.most {
			t.Errorf("%s: %d reached by %d edges", c.name, len(seen), end.Edges)
		}
		t.Logf("%s: %v", c.name, time.Since(start))
	}
	// Cancellation stops the traversal after the current batch.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	q := query.TraverseQuery{
		Start: graph.Vertex{Type: user, ID: 2000},
		Steps: []query.Step{{Type: follow, Window: graph.AllTime(), Limit: query.MaxStepLimit}},
		Limit: query.MaxReached,
	}
	reported := 0
	_, err := w.Router().Traverse(ctx, graph.ReadOptions{}, q, func([]query.Reached) error {
		reported++
		cancel()
		return nil
	})
	if !errors.Is(err, context.Canceled) || reported != 1 {
		t.Errorf("got %v after %d batches, want cancellation after 1", err, reported)
	}
}
