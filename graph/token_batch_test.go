package graph

import (
	"context"
	"errors"
	"testing"
	"time"
)

// Every read of several lists must wait for a pending inverse edge, even if an earlier list of the
// same request has already acquired a view of that shard.
func TestMultiListReadsWaitForPendingInverse(t *testing.T) {
	w := newWorld(t, true, func(c *Config) { c.Shards = 2 })
	ctx := context.Background()
	user, note := apart()
	other := at(2, half, NumSlots-1, 2)
	const author = 9000
	w.add(w.edgeType("published"), author, note, 1)
	w.add(w.edgeType("published"), author, other, 2)
	w.add(w.edgeType("follow"), author, user, 3)
	lists := []ListKey{likesOfNote(other), likesOfNote(note)}
	side := func(l ListKey) SetSide { return SetSide{l, AllTime()} }
	w.add(1, user, other, 4)

	// Each read reports whether it saw the like.
	reads := map[string]func(ReadOptions) (bool, error){
		"CountEdges": func(ro ReadOptions) (bool, error) {
			counts := make([]uint64, 2)
			_, err := w.g.CountEdges(ctx, ro, lists, AllTime(), counts)
			return counts[1] == 1, err
		},
		"ReadLists": func(ro ReadOptions) (bool, error) {
			runs := make([]ListRun, 2)
			_, err := w.g.ReadLists(ctx, ro, []ListRead{
				{List: lists[0], Window: AllTime(), Limit: 5}, {List: lists[1], Window: AllTime(), Limit: 5},
			}, runs)
			return len(runs[1].Peers) == 1, err
		},
		"Intersect": func(ro ReadOptions) (bool, error) {
			page, err := w.router().Combine(ctx, ro, SetQuery{Op: Intersect, A: side(lists[0]), B: side(lists[1])})
			return len(page.Members) == 1, err
		},
		"Union": func(ro ReadOptions) (bool, error) {
			page, err := w.router().Combine(ctx, ro, SetQuery{Op: Union, A: side(lists[0]), B: side(lists[1])})
			return len(page.Members) == 1 && page.Members[0].InB, err
		},
		"IntersectMany": func(ro ReadOptions) (bool, error) {
			follows := ListKey{Vertex: Vertex{1, author}, Type: w.edgeType("follow")}
			res, _, err := w.router().IntersectMany(ctx, ro, ManyQuery{A: side(follows), Lists: lists, Window: AllTime()})
			return err == nil && len(res[1].Members) == 1, err
		},
		"Traverse": func(ro ReadOptions) (bool, error) {
			end, err := w.router().Traverse(ctx, ro, TraverseQuery{Start: Vertex{1, author}, Steps: []Step{
				{Type: w.edgeType("published"), Window: AllTime()}, {Type: 1, Dir: In, Window: AllTime()},
			}}, func([]Reached) error { return nil })
			return end.Edges == 4, err
		},
	}

	w.setDelivering(false)
	_, token, err := w.g.Mutate(ctx, []Mutation{{Op: OpAdd, Type: 1, Src: user, Dst: note}}, WaitForward)
	must(t, err)
	w.g.cfg.FreshWait = time.Millisecond
	for name, read := range reads {
		for _, level := range []ReadLevel{MinimizeLatency, AtLeastAsFresh, Linearizable} {
			if _, err := read(ReadOptions{Level: level, Token: token}); !errors.Is(err, ErrNotFresh) {
				t.Errorf("%s at level %d before the delivery: got %v, want ErrTooFresh", name, level, err)
			}
		}
	}
	w.g.cfg.FreshWait = time.Minute
	w.setDelivering(true)
	for name, read := range reads {
		if seen, err := read(ReadOptions{Level: AtLeastAsFresh, Token: token}); err != nil || !seen {
			t.Errorf("%s after the delivery: saw the like: %v, error: %v", name, seen, err)
		}
	}
}
