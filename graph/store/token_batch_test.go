package store_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// Every read of several lists must wait for a pending inverse edge, even if an earlier list of the
// same request has already acquired a view of that shard.
func TestMultiListReadsWaitForPendingInverse(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 2 })
	ctx := context.Background()
	user, note := graphtest.DistantPair()
	other := graphtest.IDInSlots(2, graphtest.HalfSlot, graph.NumSlots-1, 2)
	const author = 9000
	w.Add(w.EdgeType("published"), author, note, 1)
	w.Add(w.EdgeType("published"), author, other, 2)
	w.Add(w.EdgeType("follow"), author, user, 3)
	lists := []graph.ListKey{graphtest.LikesOfNote(other), graphtest.LikesOfNote(note)}
	side := func(l graph.ListKey) query.SetSide { return query.SetSide{List: l, Window: graph.AllTime()} }
	w.Add(1, user, other, 4)

	// Each read reports whether it saw the like.
	reads := map[string]func(graph.ReadOptions) (bool, error){
		"CountEdges": func(ro graph.ReadOptions) (bool, error) {
			counts := make([]uint64, 2)
			_, err := w.Store.CountEdges(ctx, ro, lists, graph.AllTime(), counts)
			return counts[1] == 1, err
		},
		"ReadLists": func(ro graph.ReadOptions) (bool, error) {
			runs := make([]graph.ListRun, 2)
			_, err := w.Store.ReadLists(ctx, ro, []graph.ListRead{
				{List: lists[0], Window: graph.AllTime(), Limit: 5}, {List: lists[1], Window: graph.AllTime(), Limit: 5},
			}, runs)
			return len(runs[1].Peers) == 1, err
		},
		"Intersect": func(ro graph.ReadOptions) (bool, error) {
			page, err := w.Router().Combine(ctx, ro, query.SetQuery{Op: query.Intersect, A: side(lists[0]), B: side(lists[1])})
			return len(page.Members) == 1, err
		},
		"Union": func(ro graph.ReadOptions) (bool, error) {
			page, err := w.Router().Combine(ctx, ro, query.SetQuery{Op: query.Union, A: side(lists[0]), B: side(lists[1])})
			return len(page.Members) == 1 && page.Members[0].InB, err
		},
		"IntersectMany": func(ro graph.ReadOptions) (bool, error) {
			follows := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: author}, Type: w.EdgeType("follow")}
			res, _, err := w.Router().IntersectMany(ctx, ro, query.ManyQuery{A: side(follows), Lists: lists, Window: graph.AllTime()})
			return err == nil && len(res[1].Members) == 1, err
		},
		"Traverse": func(ro graph.ReadOptions) (bool, error) {
			end, err := w.Router().Traverse(ctx, ro, query.TraverseQuery{Start: graph.Vertex{Type: 1, ID: author}, Steps: []query.Step{
				{Type: w.EdgeType("published"), Window: graph.AllTime()}, {Type: 1, Dir: graph.In, Window: graph.AllTime()},
			}}, func([]query.Reached) error { return nil })
			return end.Edges == 4, err
		},
	}

	setDelivering(w, false)
	_, token, err := w.Store.Mutate(ctx, []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: user, Dst: note}}, graph.WaitForward)
	graphtest.Must(t, err)
	w.Store.SetTokenWaitTimeout(time.Millisecond)
	for name, read := range reads {
		for _, level := range []graph.ReadLevel{graph.MinimizeLatency, graph.AtLeastAsFresh, graph.Linearizable} {
			if _, err := read(graph.ReadOptions{Level: level, Token: token}); !errors.Is(err, graph.ErrNotFresh) {
				t.Errorf("%s at level %d before the delivery: got %v, want ErrTooFresh", name, level, err)
			}
		}
	}
	w.Store.SetTokenWaitTimeout(time.Minute)
	setDelivering(w, true)
	for name, read := range reads {
		if seen, err := read(graph.ReadOptions{Level: graph.AtLeastAsFresh, Token: token}); err != nil || !seen {
			t.Errorf("%s after the delivery: saw the like: %v, error: %v", name, seen, err)
		}
	}
}
