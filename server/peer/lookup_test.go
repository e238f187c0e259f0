package peer

import (
	"context"
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// emptyNode answers every lookup with a zero result.
type emptyNode struct{ Local }

func (emptyNode) Lookup(
	context.Context, graph.ReadOptions, []graph.Lookup, graph.Window, []graph.LookupResult,
) (*graph.Token, error) {
	return nil, nil
}

// BenchmarkLookupRequest encodes and decodes the request of a feed page with three counts and one viewer flag.
func BenchmarkLookupRequest(b *testing.B) {
	for _, posts := range []int{7, 20} {
		ids := make([]uint64, posts)
		for i := range ids {
			ids[i] = 1<<40 + uint64(i)
		}
		post := graph.Vertex{Type: 2}
		viewer := graph.Vertex{Type: 1, ID: 1 << 30}
		qs := graph.SplitRows([]graph.Lookup{
			{Kind: graph.LookupCount, List: graph.ListKey{Vertex: post, Type: 1, Dir: graph.In}, IDs: ids},
			{Kind: graph.LookupCount, List: graph.ListKey{Vertex: post, Type: 2, Dir: graph.In}, IDs: ids},
			{Kind: graph.LookupCounter, List: graph.ListKey{Vertex: post}, Metric: 1, IDs: ids},
			{Kind: graph.LookupExists, List: graph.ListKey{Vertex: viewer, Type: 1}, IDs: ids},
		})

		b.Run(fmt.Sprintf("posts=%d", posts), func(b *testing.B) {
			b.ReportAllocs()
			size := 0
			for b.Loop() {
				data, err := lookupsToProto(qs).MarshalVT()
				if err != nil {
					b.Fatal(err)
				}
				size = len(data)

				req := new(peerv1.LookupRequest)
				if err := req.UnmarshalVT(data); err != nil {
					b.Fatal(err)
				}
				if _, err := serveLookup(b.Context(), emptyNode{}, graph.ReadOptions{}, req); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(size), "wire-bytes")
		})
	}
}
