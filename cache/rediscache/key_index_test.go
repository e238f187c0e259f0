package rediscache

import (
	"math/rand/v2"
	"testing"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
)

func TestKeyIndexDeduplicates(t *testing.T) {
	var x keyIndex
	r := rand.New(rand.NewPCG(1, 1))
	for _, n := range []int{1, 2, 300, 7} {
		x.reset(n)
		indexes := map[cache.Key]int{}
		for range n {
			l := graph.ListKey{
				Vertex: graph.Vertex{Type: graph.VertexType(r.IntN(2)), ID: r.Uint64N(4)},
				Type:   graph.EdgeType(r.IntN(2)), Dir: graph.Direction(r.IntN(2)),
			}
			k := []cache.Key{
				cache.CountsKey(graph.Slot(r.IntN(2)), l.Vertex), cache.NewestEdgesKey(1, l),
				cache.BitmapKey(1, l, r.Uint64N(3)*cache.BitmapNeighbors),
			}[r.IntN(3)]

			if _, exists := indexes[k]; !exists {
				indexes[k] = len(indexes)
			}
			if got := x.findOrAdd(&k); got != indexes[k] {
				t.Fatalf("findOrAdd(%v) = %d, want %d", k, got, indexes[k])
			}
		}
	}
}
