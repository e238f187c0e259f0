package query_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/graph/storetest"
)

// modelSet evaluates a set query on the model.
func modelSet(g *storetest.RandomGraph, q query.SetQuery) []query.SetMember {
	a, b := modelList(g, q.A.List, graph.NewestFirst, q.A.Window), modelList(g, q.B.List, graph.NewestFirst, q.B.Window)
	timesA, timesB := timesOf(a), timesOf(b)
	drive := a
	if q.Op == query.Union {
		drive = append(slices.Clone(a), b...)
		slices.SortFunc(drive, func(x, y edgelist.Edge) int { return cmp.Compare(x.Neighbor, y.Neighbor) })
		drive = slices.CompactFunc(drive, func(x, y edgelist.Edge) bool { return x.Neighbor == y.Neighbor })
	}
	def, _ := g.Nodes[0].Store.Meta().Schema().EdgeTypeByID(q.A.List.Type)
	var out []query.SetMember
	for _, e := range drive {
		m := query.SetMember{Type: def.NeighborType(q.A.List.Dir), ID: e.Neighbor}
		m.TimeA, m.InA = timesA[e.Neighbor], has(timesA, e.Neighbor)
		m.TimeB, m.InB = timesB[e.Neighbor], has(timesB, e.Neighbor)
		selected := m.InA && m.InB == (q.Op == query.Intersect)
		if q.Op == query.Union || selected {
			out = append(out, m)
		}
	}
	return out
}

func timesOf(es []edgelist.Edge) map[uint64]int64 {
	out := map[uint64]int64{}
	for _, e := range es {
		out[e.Neighbor] = e.Time
	}
	return out
}

func has(times map[uint64]int64, id uint64) bool { _, ok := times[id]; return ok }

func randomSide(g *storetest.RandomGraph, op query.SetOp) query.SetSide {
	s := query.SetSide{Window: graph.AllTime()}
	switch g.Rand.Intn(3) {
	case 0:
		s.List = graph.ListKey{Vertex: g.Vertex("user", uint64(g.Rand.Intn(42))), Type: g.Follow, Dir: graph.Out}
	case 1:
		s.List = graph.ListKey{Vertex: g.Vertex("user", uint64(g.Rand.Intn(5))), Type: g.Follow, Dir: graph.In}
	default:
		s.List = graph.ListKey{Vertex: g.Vertex("note", uint64(g.Rand.Intn(5))), Type: g.Like, Dir: graph.In}
	}
	if op != query.Union && g.Rand.Intn(3) == 0 {
		s.Window.Until = int64(g.Rand.Intn(3000))
	}
	return s
}

// readAllPages returns all members of a set query, and the number of pages before the last that were not full.
func readAllPages(g *storetest.RandomGraph, t *testing.T, q query.SetQuery) (got []query.SetMember, short int) {
	t.Helper()
	for i := 0; ; i++ {
		page, err := g.Routers[i%2].Combine(context.Background(), linearizable, q)
		graphtest.Must(t, err)
		if len(page.Members) > q.PageSize {
			t.Fatalf("%+v: got %d members, more than the page size", q, len(page.Members))
		}
		got = append(got, page.Members...)
		if page.Next == "" {
			return got, short
		}
		if len(page.Members) < q.PageSize {
			short++
		}
		q.PageToken = page.Next
		if i > 10_000 {
			t.Fatalf("%+v: pagination does not end", q)
		}
	}
}

func TestCombineMatchesModel(t *testing.T) {
	g := storetest.NewRandomGraph(t, 2000, 21)
	short := 0
	for range 150 {
		op := query.SetOp(1 + g.Rand.Intn(3))
		q := query.SetQuery{
			Op: op, A: randomSide(g, op), B: randomSide(g, op),
			PageSize: 1 + g.Rand.Intn(20), MaxEdges: 1 + g.Rand.Intn(60),
		}
		got, n := readAllPages(g, t, q)
		short += n
		if want := modelSet(g, q); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Fatalf("%+v:\n%v, want\n%v", q, got, want)
		}
	}
	if short == 0 {
		t.Fatal("MaxEdges never shortened a page")
	}
}

func TestCountOnlyMatchesModel(t *testing.T) {
	g := storetest.NewRandomGraph(t, 2000, 24)
	limited := 0
	for range 150 {
		op := []query.SetOp{query.Intersect, query.Difference}[g.Rand.Intn(2)]
		q := query.SetQuery{
			Op: op, A: randomSide(g, op), B: randomSide(g, op), CountOnly: true,
			PageSize: 1, MaxEdges: g.Rand.Intn(2) * g.Rand.Intn(30),
		}

		got := 0
		for {
			page, err := g.Routers[0].Combine(t.Context(), linearizable, q)
			graphtest.Must(t, err)
			stoppedEarly := page.Next != "" && q.MaxEdges == 0
			if len(page.Members) > 0 || stoppedEarly {
				t.Fatalf("%+v: got %+v, want only a count that ends at MaxEdges", q, page)
			}

			got += page.Count
			q.PageToken = page.Next
			if page.Next == "" {
				break
			}
			limited++
		}

		if want := len(modelSet(g, q)); got != want {
			t.Fatalf("%+v: counted %d members, want %d", q, got, want)
		}
	}
	if limited == 0 {
		t.Fatal("MaxEdges never ended a count")
	}
}

func TestIntersectManyMatchesModel(t *testing.T) {
	g := storetest.NewRandomGraph(t, 2000, 22)
	full := 0
	for i := range 60 {
		q := query.ManyQuery{
			A: randomSide(g, query.Intersect), Window: graph.AllTime(), Limit: 1 + g.Rand.Intn(30),
			MaxEdges: query.MaxSetEdges, IncludeCounts: i%3 == 0,
		}
		if g.Rand.Intn(3) == 0 {
			q.Window.Since = int64(g.Rand.Intn(2000))
		}
		for range 1 + g.Rand.Intn(20) {
			q.Lists = append(q.Lists, graph.ListKey{
				Vertex: g.Vertex("note", uint64(g.Rand.Intn(60))), Type: g.Like, Dir: graph.In,
			})
		}
		got, _, err := g.Routers[i%2].IntersectMany(context.Background(), linearizable, q)
		graphtest.Must(t, err)
		for j, l := range q.Lists {
			want := modelSet(g, query.SetQuery{
				Op: query.Intersect, A: q.A, B: query.SetSide{List: l, Window: q.Window},
			})
			if q.IncludeCounts && (got[j].Count != len(want) || got[j].LimitReached) {
				t.Fatalf("%+v, list %d: %+v, want the exact count %d", q, j, got[j], len(want))
			}

			more := len(want) > q.Limit
			if more {
				want = want[:q.Limit]
				full++
			}
			endedEarly := more && !got[j].More
			if fmt.Sprint(got[j].Members) != fmt.Sprint(want) || endedEarly {
				t.Fatalf("%+v, list %d: %+v, want %v more %v", q, j, got[j], want, more)
			}
		}
	}
	if full == 0 {
		t.Fatal("no result reached the limit")
	}
	// A result that MaxEdges truncates must set More.
	q := query.ManyQuery{
		A: query.SetSide{
			List: graph.ListKey{Vertex: g.Vertex("user", 1), Type: g.Follow, Dir: graph.In}, Window: graph.AllTime(),
		}, Window: graph.AllTime(), MaxEdges: 1,
		Lists: []graph.ListKey{{Vertex: g.Vertex("note", 1), Type: g.Like, Dir: graph.In}},
	}
	got, _, err := g.Routers[0].IntersectMany(context.Background(), linearizable, q)
	graphtest.Must(t, err)
	if !got[0].More {
		t.Errorf("with MaxEdges 1: got %+v, want More", got[0])
	}
}

func TestInvalidSetQueriesAreRejected(t *testing.T) {
	g := storetest.NewRandomGraph(t, 10, 23)
	a := query.SetSide{
		List: graph.ListKey{Vertex: g.Vertex("user", 1), Type: g.Follow, Dir: graph.Out}, Window: graph.AllTime(),
	}
	liked := query.SetSide{
		List: graph.ListKey{Vertex: g.Vertex("user", 1), Type: g.Like, Dir: graph.Out}, Window: graph.AllTime(),
	}
	window := query.SetSide{List: a.List, Window: graph.Window{Since: 1, Until: 2}}
	for field, q := range map[string]query.SetQuery{
		"op":     {A: a, B: a},
		"b.type": {Op: query.Intersect, A: a, B: liked},
		"a.vertex.id": {
			Op: query.Intersect,
			A: query.SetSide{
				List: graph.ListKey{
					Type: g.Follow, Vertex: graph.Vertex{Type: a.List.Vertex.Type, ID: graph.MaxID + 1},
				},
			}, B: a,
		},
		"a.window":   {Op: query.Union, A: window, B: a},
		"page_size":  {Op: query.Union, A: a, B: a, PageSize: graph.MaxPageSize + 1},
		"count_only": {Op: query.Union, A: a, B: a, CountOnly: true},
		"max_edges":  {Op: query.Union, A: a, B: a, MaxEdges: -1},
		"page_token": {Op: query.Union, A: a, B: a, PageToken: "x"},
	} {
		_, err := g.Routers[0].Combine(context.Background(), linearizable, q)
		var invalid *graph.InvalidError
		if !errors.As(err, &invalid) || invalid.Field != field {
			t.Errorf("%s: %v", field, err)
		}
	}
	// A page token is valid only for the query that issued it.
	q := query.SetQuery{Op: query.Intersect, A: a, B: a}
	key := g.Nodes[0].Store.Meta().PageKey()
	token := query.EncodeSetCursor(key, &q, graph.PageCursor{ID: 7})
	q.PageToken = token
	if _, err := g.Routers[0].Combine(context.Background(), linearizable, q); err != nil {
		t.Errorf("the query rejected its own token: %v", err)
	}
	q.Op = query.Union
	if _, err := g.Routers[0].Combine(context.Background(), linearizable, q); err == nil {
		t.Error("a union accepted the token of an intersection")
	}
	lq := graph.ListQuery{List: a.List, Window: graph.AllTime()}
	q.PageToken = graph.PageCursor{ID: 7}.Encode(key, &lq)
	if _, err := g.Routers[0].Combine(context.Background(), linearizable, q); err == nil {
		t.Error("a union accepted the token of a list query")
	}
}

func FuzzSetCursor(f *testing.F) {
	q := query.SetQuery{
		Op: query.Intersect, A: query.SetSide{Window: graph.AllTime()}, B: query.SetSide{Window: graph.AllTime()},
	}
	f.Add(query.EncodeSetCursor(graphtest.PageKey, &q, graph.PageCursor{Time: -1, ID: 9, Token: &graph.Token{}}))
	f.Add("")
	f.Fuzz(func(t *testing.T, text string) {
		q := q
		q.PageToken = text
		c, err := query.ParseSetCursor(graphtest.PageKey, &q)
		if err != nil || c == nil {
			return
		}
		if again := query.EncodeSetCursor(graphtest.PageKey, &q, *c); again != text {
			t.Fatalf("%q decodes to %+v, which encodes to %q", text, *c, again)
		}
	})
}
