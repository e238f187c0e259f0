package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"testing"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/proto/protocodec"
)

// emptyNode answers every lookup with a zero result.
type emptyNode struct{ Local }

func (emptyNode) Lookup(
	context.Context, graph.ReadOptions, []graph.Lookup, graph.Window, []graph.LookupResult,
) (*graph.Token, error) {
	return nil, nil
}

func TestAdjacentColumnsShareTheirIDs(t *testing.T) {
	notes := []uint64{1, 2, 3}
	qs := []graph.Lookup{{IDs: notes}, {IDs: notes}, {Neighbor: 4}, {Neighbor: 5}, {IDs: notes[1:]}, {IDs: notes}}

	req := lookupsToProto(qs)
	if want := []uint64{1, 2, 3, 2, 3, 1, 2, 3}; !slices.Equal(req.Ids, want) {
		t.Errorf("got the IDs %v, want %v", req.Ids, want)
	}
	if got, err := lookupsFromProto(req); err != nil || !reflect.DeepEqual(got, qs) {
		t.Errorf("got %+v, %v, want %+v", got, err, qs)
	}
}

func TestMalformedLookupsAreRejected(t *testing.T) {
	type request = *peerv1.LookupRequest
	repeatIDs := func(r request) { r.Lookups = binary.AppendVarint(r.Lookups[:len(r.Lookups)-1], sameIDs) }

	for name, damage := range map[string]func(request){
		"truncated":     func(r request) { r.Lookups = r.Lookups[:5] },
		"missing IDs":   func(r request) { r.Ids = r.Ids[:1] },
		"too many rows": repeatIDs,
		"unknown slot":  func(r request) { r.Slots = []uint32{graph.NumSlots} },
		"no previous column": func(r request) {
			r.Lookups = lookupsToProto([]graph.Lookup{{}}).Lookups
			repeatIDs(r)
		},
	} {
		req := lookupsToProto([]graph.Lookup{{IDs: make([]uint64, graph.MaxBatch-1)}, {}})
		damage(req)

		_, err := serveLookup(t.Context(), emptyNode{}, new(sync.Pool), graph.ReadOptions{}, req)
		if !errors.Is(err, graph.ErrInvalid) {
			t.Errorf("%s: got %v, want ErrInvalid", name, err)
		}
	}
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
		qs := []graph.Lookup{
			{Kind: graph.LookupCount, List: graph.ListKey{Vertex: post, Type: 1, Dir: graph.In}, IDs: ids},
			{Kind: graph.LookupCount, List: graph.ListKey{Vertex: post, Type: 2, Dir: graph.In}, IDs: ids},
			{Kind: graph.LookupCounter, List: graph.ListKey{Vertex: post}, Metric: 1, IDs: ids},
			{Kind: graph.LookupExists, List: graph.ListKey{Vertex: viewer, Type: 1}, IDs: ids},
		}

		b.Run(fmt.Sprintf("posts=%d", posts), func(b *testing.B) {
			b.ReportAllocs()
			var buffers sync.Pool
			size := 0
			for b.Loop() {
				data, err := protocodec.Append(nil, lookupsToProto(qs))
				if err != nil {
					b.Fatal(err)
				}
				size = len(data)

				req := new(peerv1.LookupRequest)
				if err := protocodec.Unmarshal(data, req); err != nil {
					b.Fatal(err)
				}
				if _, err := serveLookup(b.Context(), emptyNode{}, &buffers, graph.ReadOptions{}, req); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(size), "wire-bytes")
		})
	}
}
