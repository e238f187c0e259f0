package query_test

import (
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/graph/storetest"
)

// A viewer follows 1,500 users. The oldest 300 of them like the first note of a page of 100, which has 2,000 likes.
func TestIntersectManyGivesItsLimitToTheListsThatNeedIt(t *testing.T) {
	const viewer, follows, friends, likes, notes = 1_000_000, 1500, 300, 2000, 100

	node := storetest.NewNode(t, true, nil)
	like, follow := node.EdgeType("like"), node.EdgeType("follow")
	add := func(edgeType graph.EdgeType, src, dst uint64) graph.Mutation {
		return graph.Mutation{Op: graph.OpAdd, Type: edgeType, Src: src, Dst: dst, Time: int64(src + dst)}
	}

	var ms []graph.Mutation
	for user := range uint64(follows) {
		ms = append(ms, add(follow, viewer, user))
	}
	for user := range uint64(likes) {
		if user >= friends {
			user += follows
		}
		ms = append(ms, add(like, user, 0))
	}
	for user := range uint64(likes) {
		ms = append(ms, add(like, user, 1)) // All followed users like the second note.
	}
	node.Mutate(ms...)

	schema := node.Store.Meta().Schema()
	likeDef, _ := schema.EdgeTypeByID(like)
	followDef, _ := schema.EdgeTypeByID(follow)
	intersect := func(q query.ManyQuery, otherNote func(i uint64) uint64) query.ManyResult {
		q.A = query.SetSide{List: followDef.ForwardList(viewer), Window: graph.AllTime()}
		q.Window = graph.AllTime()
		q.Lists = []graph.ListKey{likeDef.InverseList(0)}
		for i := range uint64(notes - 1) {
			q.Lists = append(q.Lists, likeDef.InverseList(otherNote(i)))
		}

		results, _, err := node.Router().IntersectMany(t.Context(), linearizable, q)
		graphtest.Must(t, err)
		return results[0]
	}
	unliked := func(i uint64) uint64 { return 2 + i }
	popular := func(uint64) uint64 { return 1 }

	if got := intersect(query.ManyQuery{}, unliked); len(got.Members) != 3 || got.Count != 0 {
		t.Errorf("beside empty lists: got %+v, want 3 members and no count", got)
	}
	if got := intersect(query.ManyQuery{}, popular); len(got.Members) != 3 {
		t.Errorf("beside lists that fill at once: got %+v, want 3 members", got)
	}

	got := intersect(query.ManyQuery{IncludeCounts: true}, unliked)
	if len(got.Members) != 3 || !got.More || got.Count != friends || got.LimitReached {
		t.Errorf("with counts: got %+v, want 3 of exactly %d members", got, friends)
	}

	got = intersect(query.ManyQuery{IncludeCounts: true, MaxEdges: follows - 100}, unliked)
	if got.Count != friends-100 || !got.LimitReached {
		t.Errorf("with 100 edges too few: got %+v, want at least %d members", got, friends-100)
	}
}
