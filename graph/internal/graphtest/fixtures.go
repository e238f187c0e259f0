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

// WithFavorites returns the default schema plus the derived counter "favorites_received". Edges
// that it counts may already exist, so applying this schema can start a backfill of the counter.
func WithFavorites(t testing.TB) *graph.Schema {
	t.Helper()
	const version = 2
	s, err := ExtendedSchema(version, false, true)
	Must(t, err)
	return s
}

// PageKey is the key that tests use to sign page tokens.
var PageKey = []byte("0123456789abcdef0123456789abcdef")

// Must stops the test if err is non-nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// LikesOfNote returns the key of a note's incoming like list.
func LikesOfNote(id uint64) graph.ListKey {
	return graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: id}, Type: 1, Dir: graph.In}
}

// ExtendedSchema returns the default schema, optionally with the symmetric edge type "friend" and
// the derived counter "favorites_received".
func ExtendedSchema(version uint64, friends, favorites bool) (*graph.Schema, error) {
	text := string(graph.DefaultSchema().Encode())
	text = strings.Replace(text, `"version":1`, fmt.Sprintf(`"version":%d`, version), 1)
	if friends {
		text = strings.TrimSuffix(text, "]}") + `,{"name":"friend","id":6,"from":"user","to":"user","symmetric":true}]}`
	}
	if favorites {
		const last = `"over":"published"}}`
		text = strings.Replace(text, last,
			last+`,{"name":"favorites_received","id":2,"derived":{"sum":"favorite",`+last, 1)
	}
	return graph.DecodeSchema([]byte(text))
}

// WithFriends returns the default schema plus the symmetric edge type "friend".
func WithFriends() *graph.Schema {
	const version = 2
	s, err := ExtendedSchema(version, true, false)
	if err != nil {
		panic("bug: " + err.Error())
	}
	return s
}

// modelSchema is parsed once, because the models look up a type for every edge that they visit.
var modelSchema = WithFriends()

// EdgeDef returns the definition of an edge type in WithFriends. The caller must not modify it.
func EdgeDef(t graph.EdgeType) *graph.EdgeTypeDef {
	def, _ := modelSchema.EdgeTypeByID(t)
	return def
}

// FriendType is the ID of the edge type that WithFriends adds.
const FriendType graph.EdgeType = 6

// CrossShardPair returns the IDs of a user in shard 0 and a note in shard 1 of a two-shard cluster.
func CrossShardPair() (user, note uint64) {
	return IDInSlots(1, 0, HalfSlot-1, 1), IDInSlots(2, HalfSlot, graph.NumSlots-1, 1)
}

// ForwardLists returns the keys and edges of all forward lists in store.
func ForwardLists(t *testing.T, store kv.Store) (keys []graph.ListKey, edges map[graph.ListKey][]edgelist.Edge) {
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
			edges[l] = append(edges[l], edgelist.Edge{Neighbor: e.Neighbor, Time: e.Time, Props: bytes.Clone(e.Props)})
			return nil
		}))
	}

	return keys, edges
}

// WithoutProps returns a copy of edges without their properties.
func WithoutProps(edges []edgelist.Edge) (out []edgelist.Edge) {
	for _, e := range edges {
		out = append(out, edgelist.Edge{Neighbor: e.Neighbor, Time: e.Time})
	}
	return out
}

// IDInSlots returns the nth smallest ID of vertex type t whose slot is in [first, last]. The count
// n starts at 1.
func IDInSlots(t graph.VertexType, first, last graph.Slot, n int) uint64 {
	for id := uint64(1); ; id++ {
		if s := graph.SlotOf(graph.Vertex{Type: t, ID: id}); s >= first && s <= last {
			n--
			if n == 0 {
				return id
			}
		}
	}
}

// These constants divide the slots into quarters. In a two-shard cluster, shard 1 starts at HalfSlot.
// QuarterSlot is the midpoint of shard 0, and ThreeQuarterSlot is the midpoint of shard 1.
const (
	QuarterSlot      = graph.Slot(graph.NumSlots / 4)
	HalfSlot         = 2 * QuarterSlot
	ThreeQuarterSlot = 3 * QuarterSlot
)
