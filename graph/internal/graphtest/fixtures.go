package graphtest

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// WithFavorites is the default schema with one more derived counter, over edges that
// were always there: how often an author's notes are favourites.
func WithFavorites(t testing.TB) *graph.Schema {
	t.Helper()
	const version = 2
	s, err := ExtendedSchema(version, false, true)
	Must(t, err)
	return s
}

var PageKey = []byte("0123456789abcdef0123456789abcdef")

func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func LikesOfNote(id uint64) graph.ListKey {
	return graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: id}, Type: 1, Dir: graph.In}
}

// ExtendedSchema returns the default schema, optionally with the symmetric edge type "friend" and
// the derived counter "favorites_received".
func ExtendedSchema(version uint64, friends, favorites bool) (*graph.Schema, error) {
	text := string(graph.DefaultSchema().Encode())
	text = strings.Replace(text, `"version":1`, fmt.Sprintf(`"version":%d`, version), 1)
	if friends {
		text = strings.TrimSuffix(text, "]}") + `,{"name":"friend","id":5,"from":"user","to":"user","symmetric":true}]}`
	}
	if favorites {
		const last = `"over":"published"}}`
		text = strings.Replace(text, last, last+`,{"name":"favorites_received","id":2,"derived":{"sum":"favorite",`+last, 1)
	}
	return graph.DecodeSchema([]byte(text))
}

// WithFriends is the default schema with a symmetric edge type.
func WithFriends() *graph.Schema {
	const version = 2
	s, err := ExtendedSchema(version, true, false)
	if err != nil {
		panic(err)
	}
	return s
}

const FriendType graph.EdgeType = 5

// DistantPair returns a user in shard 0 of two and a note in shard 1.
func DistantPair() (user, note uint64) {
	return IDInSlots(1, 0, HalfSlot-1, 1), IDInSlots(2, HalfSlot, graph.NumSlots-1, 1)
}

// CrossShardPair returns a source in shard 0 of 2 and a destination in shard 1.
func CrossShardPair() (src, dst uint64) {
	for src = 1; graph.SlotOf(graph.Vertex{Type: 1, ID: src}) >= graph.NumSlots/2; src++ {
	}
	for dst = 1; graph.SlotOf(graph.Vertex{Type: 2, ID: dst}) < graph.NumSlots/2; dst++ {
	}
	return src, dst
}

// FactLists are the lists of facts in a store, with their edges.
func FactLists(t *testing.T, store kv.Store) (keys []graph.ListKey, edges map[graph.ListKey][]edgelist.Edge) {
	t.Helper()
	edges = map[graph.ListKey][]edgelist.Edge{}
	it, err := store.NewIter(kv.Span{})
	Must(t, err)
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		l, page, ok := codec.ParseListKey(it.Key())
		if !ok || len(page) > 0 || l.IsInverse() {
			continue
		}
		list, err := edgelist.Open(&codec.UncachedSource{Key: l, Rows: store})
		Must(t, err)
		keys = append(keys, l)
		Must(t, view.ForEachEdge(context.Background(), list, func(e *edgelist.Edge) error {
			edges[l] = append(edges[l], edgelist.Edge{Peer: e.Peer, Time: e.Time, Props: bytes.Clone(e.Props)})
			return nil
		}))
	}
	return keys, edges
}

// Bare are edges without properties.
func Bare(edges []edgelist.Edge) (out []edgelist.Edge) {
	for _, e := range edges {
		out = append(out, edgelist.Edge{Peer: e.Peer, Time: e.Time})
	}
	return out
}

// IDInSlots returns the n-th id, from 1, whose vertex of a type lies in slots first to last.
func IDInSlots(t graph.VertexType, first, last graph.Slot, n int) uint64 {
	for id := uint64(1); ; id++ {
		if s := graph.SlotOf(graph.Vertex{Type: t, ID: id}); s >= first && s <= last {
			if n--; n == 0 {
				return id
			}
		}
	}
}

// Of two shards of the founding, 0 has the first of these and 1 the other two. A split of
// 1 in its middle gives the upper to a child, one of 0 in its middle the lower.
const (
	QuarterSlot = graph.Slot(graph.NumSlots / 4)
	HalfSlot    = 2 * QuarterSlot
	Upper       = 3 * QuarterSlot
)
