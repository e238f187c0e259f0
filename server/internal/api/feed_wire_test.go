package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/protocodec"
)

func marshal(t testing.TB, m proto.Message) []byte {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// nestedField returns a field of the request that holds the given encoded message.
func nestedField(number protowire.Number, message ...byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), message)
}

// tag returns the tag of a field whose number is below 16.
func tag(number protowire.Number, wireType protowire.Type) byte {
	return byte(protowire.EncodeTag(number, wireType))
}

// feedRequestSamples returns encoded requests. Some are malformed, and some are valid but unusual.
func feedRequestSamples(t testing.TB) [][]byte {
	page := func(ids []uint64, viewer, token string) []byte {
		return marshal(t, &pb.GetVerticesRequest{
			Vertices:    &pb.VertexBatch{Types: []string{"note"}, PackedIds: ids},
			Counts:      []*pb.ListKind{{Type: "like", Direction: pb.Direction_IN}},
			Metrics:     []string{"views"},
			Viewer:      &pb.Vertex{Type: "user", Id: viewer},
			ViewerEdges: []string{"like"},
			Consistency: &pb.Consistency{Token: token},
		})
	}
	usual := page([]uint64{1, 2, 1 << 60}, "42", "a token")

	return [][]byte{
		nil,
		usual,
		page([]uint64{7}, "43", "another token"),
		page(nil, "", ""),
		marshal(t, &pb.GetVerticesRequest{
			Vertices:        &pb.VertexBatch{Types: []string{"note", "user"}, Ids: []string{"a", ""}},
			Consistency:     &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
			IncludeDetails:  true,
			NewestNeighbors: []*pb.ListTop{{List: &pb.ListKind{Type: "like"}, Limit: 3}},
		}),
		// Two messages are merged.
		slices.Concat(usual, page([]uint64{9}, "44", "")),
		// An ID is not packed, or has a wrong wire type.
		slices.Concat(usual, nestedField(fieldVertices, tag(3, protowire.Fixed64Type), 5, 0, 0, 0, 0, 0, 0, 0)),
		slices.Concat(usual, nestedField(fieldVertices, tag(3, protowire.VarintType), 5)),
		// A field is unknown.
		slices.Concat(usual, nestedField(fieldViewer, tag(15, protowire.VarintType), 1)),
		slices.Concat(usual, nestedField(15)),
		// The request has part of an ID, has invalid UTF-8 or is truncated.
		nestedField(fieldVertices, tag(3, protowire.BytesType), 3, 1, 2, 3),
		nestedField(fieldViewer, tag(2, protowire.BytesType), 1, 0xff),
		usual[:len(usual)-1],
	}
}

// FuzzFeedCallDecode compares a feedCall with the ordinary decoder. The first request must leave no trace in
// the second.
func FuzzFeedCallDecode(f *testing.F) {
	samples := feedRequestSamples(f)
	for _, second := range samples {
		f.Add(samples[1], second)
		f.Add(second, samples[2])
	}

	f.Fuzz(func(t *testing.T, first, second []byte) {
		var call feedCall
		for _, request := range [][]byte{first, second, first} {
			want := new(pb.GetVerticesRequest)
			wantErr := protocodec.GRPC{Requests: true}.Decode(request, want)

			err := call.decode(request)
			if (err == nil) != (wantErr == nil) {
				t.Fatalf("decoding %x returned %v, want %v", request, err, wantErr)
			}
			if err == nil && !proto.Equal(call.query.req, want) {
				t.Fatalf("decoding %x returned %v, want %v", request, call.query.req, want)
			}
		}
	})
}

func TestFeedCallKeepsOnlyRecentSmallQueries(t *testing.T) {
	var call feedCall
	decode := func(metric string, id uint64) *feedQuery {
		t.Helper()
		err := call.decode(marshal(t, &pb.GetVerticesRequest{
			Vertices: &pb.VertexBatch{Types: []string{"note"}, PackedIds: []uint64{id}},
			Metrics:  []string{metric},
		}))
		if err != nil {
			t.Fatal(err)
		}
		return call.query
	}

	first := decode("views", 1)
	for i := range maxFeedQueries - 1 {
		decode(fmt.Sprint("other", i), 1)
	}
	if decode("views", 2) != first {
		t.Errorf("a query was not reused after %d others", maxFeedQueries-1)
	}

	decode("one more", 1)
	if decode("views", 1) == first {
		t.Errorf("a query was reused after %d others", maxFeedQueries)
	}

	if long := strings.Repeat("m", maxShapeBytes); decode(long, 1) == decode(long, 2) {
		t.Error("a query with a large shape was reused")
	}
}
