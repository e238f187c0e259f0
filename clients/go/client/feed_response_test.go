package client

import (
	"math"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/protocodec"
)

func TestFeedResponseReplacesThePreviousOne(t *testing.T) {
	values := func(v ...int64) *pb.ValueColumn { return &pb.ValueColumn{Values: v} }
	large := &pb.GetVerticesResponse{
		Counts:      []*pb.ValueColumn{values(0, 300, math.MaxInt64), values(1, 2, 3)},
		Metrics:     []*pb.ValueColumn{values(-1, math.MinInt64, 0)},
		ViewerEdges: []*pb.ViewerEdgeColumn{{Exists: []bool{true, false, true}}},
		Token:       "token",
	}

	var r feedResponse
	for _, want := range []*pb.GetVerticesResponse{large, {Counts: []*pb.ValueColumn{values(7)}}, {}, large} {
		b, _ := proto.Marshal(want)
		if err := protocodec.Unmarshal(b, &r); err != nil || !proto.Equal(&r.GetVerticesResponse, want) {
			t.Fatalf("got %v, %v; want %v", &r.GetVerticesResponse, err, want)
		}
	}

	b, _ := proto.Marshal(large)
	for n := range b {
		wantErr := proto.Unmarshal(b[:n], new(pb.GetVerticesResponse)) != nil
		if err := protocodec.Unmarshal(b[:n], &r); (err != nil) != wantErr {
			t.Errorf("the first %d bytes gave the error %v", n, err)
		}
	}
}
