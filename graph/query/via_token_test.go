package query

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

// TestViaTokenFormat pins the page tokens of merged lists, including the fingerprint of their query.
func TestViaTokenFormat(t *testing.T) {
	list := func(n uint16) graph.ListKey {
		vertex := graph.Vertex{Type: graph.VertexType(n), ID: 1<<40 + uint64(n)}
		return graph.ListKey{Vertex: vertex, Type: graph.EdgeType(n + 1), Dir: graph.In}
	}
	key := []byte("the page key of a cluster")
	q := ViaQuery{
		Via:          Via{List: list(300), NeighborType: 302, Label: "close", Limit: 303},
		Types:        []DirectedType{{Type: 304, Dir: graph.In}},
		NeighborType: 305,
		Label:        "public",
		Window:       graph.Window{Since: -306, Until: 1 << 50},
		Order:        graph.OldestFirst,
		OmitProps:    true,
		PageSize:     5,
	}
	last := &graph.MergedEdge{List: list(400), Edge: edgelist.Edge{Neighbor: 1 << 41, Time: -500}}
	first := &graph.Token{Seen: []graph.SlotPosition{{Slot: 502, Position: 503}}}

	q.PageToken = viaTokens.EncodeMerged(key, q.fingerprint(), last, first)
	goldentest.CheckAllSet(t, q)
	goldentest.Check(t, fmt.Sprintf("via-token.v%d.txt", viaTokens.Version), []byte(q.PageToken+"\n"))

	gotLast, gotFirst, err := viaTokens.ParseMerged(key, q.fingerprint(), q.PageToken)
	if err != nil || !reflect.DeepEqual(gotLast, last) || !reflect.DeepEqual(gotFirst, first) {
		t.Errorf("got %+v, %+v, %v, want %+v, %+v", gotLast, gotFirst, err, last, first)
	}
}
