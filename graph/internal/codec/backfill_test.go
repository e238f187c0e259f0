package codec

import (
	"slices"
	"testing"

	"github.com/lianadb/liana/graph"
)

func TestBackfillCursorsRoundTrip(t *testing.T) {
	b := BackfillCursors{
		{DerivedName{Vertex: 1, Metric: 2}, PrefixOf(graph.Vertex{Type: 2, ID: 7})},
		{DerivedName{Vertex: 3, Metric: 4}, VertexPrefix{}},
	}
	decoded, err := DecodeBackfills(b.Encode())
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(decoded, b) {
		t.Errorf("%+v, want %+v", decoded, b)
	}
	if _, err := DecodeBackfills(b.Encode()[:20]); err == nil {
		t.Error("decoding a truncated row succeeded")
	}
}
