package query_test

import (
	"context"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/graph/storetest"
)

// BenchmarkFriendsWhoLiked intersects 500 followed users with a million likes. A fifth of the users
// match.
func BenchmarkFriendsWhoLiked(b *testing.B) {
	w := storetest.NewNode(b, false, nil)
	like, follow := w.EdgeType("like"), w.EdgeType("follow")
	const likes, friends = 1_000_000, 500
	id := func(i int) uint64 { return 1 + graph.Mix64(uint64(i))>>2 }
	var ms []graph.Mutation
	put := func(m graph.Mutation) {
		if ms = append(ms, m); len(ms) == graph.MaxBatch {
			w.Mutate(ms...)
			ms = ms[:0]
		}
	}
	for i := range likes {
		put(graph.Mutation{Op: graph.OpAdd, Type: like, Src: id(i), Dst: 7, Time: int64(i + 1)})
	}
	for i := range friends {
		friend := id(i * (likes / friends))
		if i%5 > 0 {
			friend = id(likes + i)
		}
		put(graph.Mutation{Op: graph.OpAdd, Type: follow, Src: 42, Dst: friend, Time: int64(i + 1)})
	}
	w.Mutate(ms...)
	user, _ := w.Store.Meta().Schema().VertexType("user")
	note, _ := w.Store.Meta().Schema().VertexType("note")
	q := query.SetQuery{
		Op: query.Intersect, PageSize: 100,
		A: query.SetSide{
			List:   graph.ListKey{Vertex: graph.Vertex{Type: user, ID: 42}, Type: follow, Dir: graph.Out},
			Window: graph.AllTime(),
		},
		B: query.SetSide{
			List:   graph.ListKey{Vertex: graph.Vertex{Type: note, ID: 7}, Type: like, Dir: graph.In},
			Window: graph.AllTime(),
		},
	}
	r := w.Router()
	for b.Loop() {
		page, err := r.Combine(context.Background(), graph.ReadOptions{}, q)
		if err != nil || len(page.Members) != friends/5 {
			b.Fatal(len(page.Members), err)
		}
	}
}
