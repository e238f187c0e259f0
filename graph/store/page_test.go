package store_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// likeWithProperties adds n likes of note 1 by scattered users, oldest first, and returns them. Like i has a
// property value of size(i) bytes, or no property if that is 0.
func likeWithProperties(t testing.TB, node *storetest.Node, n int, size func(i int) int) (edges []edgelist.Edge) {
	var ms []graph.Mutation
	for i := range n {
		e := edgelist.Edge{Neighbor: graph.Mix64(uint64(i))>>2 | 1, Time: int64(i + 1)}
		if size(i) > 0 {
			value := strings.Repeat(string(rune('a'+i%26)), size(i))
			props, err := graph.EncodeProps(map[string]string{"k": value})
			graphtest.Must(t, err)
			e.Props = props
		}
		edges = append(edges, e)
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: 1, Src: e.Neighbor, Dst: 1, Time: e.Time, Props: e.Props})
	}

	for batch := range slices.Chunk(ms, 200) {
		node.Mutate(batch...)
	}
	return edges
}

func likesQuery(order graph.Order, pageSize int) graph.ListQuery {
	return graph.ListQuery{
		List:     graphtest.LikesOfNote(1),
		Order:    order,
		Window:   graph.AllTime(),
		PageSize: pageSize,
	}
}

// The mean size of the properties is too high for one half of the list, and too low for the other.
func TestPageEndsWithTheEdgeThatExceedsItsSize(t *testing.T) {
	const likes, overhead = 5000, 64
	node := storetest.NewNode(t, true, func(*store.Config) {})
	oldestFirst := likeWithProperties(t, node, likes, func(i int) int {
		if i < likes/2 {
			return 900
		}
		return 200
	})
	newestFirst := slices.Clone(oldestFirst)
	slices.Reverse(newestFirst)

	for order, want := range map[graph.Order][]edgelist.Edge{
		graph.OldestFirst: oldestFirst,
		graph.NewestFirst: newestFirst,
	} {
		q := likesQuery(order, graph.MaxPageSize)
		for len(want) > 0 {
			n := 0
			for bytes := 0; n < len(want) && bytes <= graph.MaxPageBytes; n++ {
				bytes += overhead + len(want[n].Props)
			}

			page, err := node.Store.ListEdges(t.Context(), graph.ReadOptions{}, q)
			graphtest.Must(t, err)
			if !graphtest.SameEdges(page.Edges, want[:n]) || (page.Next == "") != (n == len(want)) {
				t.Fatalf("order %v: got %d edges and the token %q, want the next %d of %d edges",
					order, len(page.Edges), page.Next, n, len(want))
			}
			want, q.PageToken = want[n:], page.Next
		}
	}
}

// BenchmarkPage reads pages at random offsets of a list of 200,000 edges. The page cache holds only the smaller lists.
func BenchmarkPage(b *testing.B) {
	for _, c := range []struct{ valueBytes, pageSize int }{{0, 100}, {10, 100}, {197, 10_000}} {
		b.Run(fmt.Sprintf("value=%d/edges=%d", c.valueBytes, c.pageSize), func(b *testing.B) {
			benchmarkPage(b, c.valueBytes, c.pageSize)
		})
	}
}

func benchmarkPage(b *testing.B, valueBytes, pageSize int) {
	const likes = 200_000
	node := storetest.NewNode(b, false, func(c *store.Config) { c.CacheBytes = 32 << 20 })
	likeWithProperties(b, node, likes, func(int) int { return valueBytes })

	for name, order := range map[string]graph.Order{"time": graph.NewestFirst, "id": graph.IDAscending} {
		b.Run("order="+name, func(b *testing.B) {
			q := likesQuery(order, pageSize)
			for b.Loop() {
				q.Skip = rand.Uint64N(likes - uint64(pageSize))
				_, err := node.Store.ListEdges(b.Context(), graph.ReadOptions{}, q)
				graphtest.Must(b, err)
			}
		})
	}
}
