package query

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

// TestSetTokenFormat pins the page tokens of set operations, including the fingerprint of their query.
func TestSetTokenFormat(t *testing.T) {
	side := func(n uint16) SetSide {
		vertex := graph.Vertex{Type: graph.VertexType(n), ID: 1<<40 + uint64(n)}
		return SetSide{
			List:         graph.ListKey{Vertex: vertex, Type: graph.EdgeType(n + 1), Dir: graph.In},
			Window:       graph.Window{Since: -int64(n), Until: 1<<50 + int64(n)},
			NeighborType: graph.VertexType(n + 2),
		}
	}
	key := []byte("the page key of a cluster")
	q := SetQuery{Op: Difference, A: side(300), B: side(400), PageSize: 5, MaxEdges: 6, CountOnly: true}
	cursor := graph.PageCursor{
		Time:         -500,
		ID:           1 << 41,
		NeighborType: 501,
		Token:        &graph.Token{Seen: []graph.SlotPosition{{Slot: 502, Position: 503}}},
	}

	q.PageToken = encodeSetCursor(key, &q, cursor)
	goldentest.CheckAllSet(t, q)
	goldentest.CheckAllSet(t, cursor)
	goldentest.Check(t, fmt.Sprintf("set-token.v%d.txt", setTokens.Version), []byte(q.PageToken+"\n"))

	if got, err := parseSetCursor(key, &q); err != nil || !reflect.DeepEqual(*got, cursor) {
		t.Errorf("got %+v, %v, want %+v", got, err, cursor)
	}
}
