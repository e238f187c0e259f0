package node_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

func sameEdge(a, b *pb.Edge) bool { return proto.Equal(a, b) }

// A caller that sets allow_packed gets a column of string IDs only if it has said that it can read one.
func TestPackedStringIDsNeedTheHeader(t *testing.T) {
	ctx := testContext(t)
	n := startStringNode(t, stringIDConfig(t))

	var want []*pb.Edge
	for i, id := range awkwardIDs() {
		e := &pb.Edge{Src: userOf(id), Type: "like", Dst: noteOf("n"), Time: time.Now().UnixMicro() + int64(i)}
		checked(n.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e}))(t)
		want = append(want, e)
	}

	plain := pb.NewGraphClient(dialPlain(t, n.Node))
	withHeader := metadata.AppendToOutgoingContext(ctx, "liana-packed-strings", "1")
	for _, c := range []struct {
		name                    string
		ctx                     context.Context
		graph                   pb.GraphClient
		allowPacked, wantPacked bool
	}{
		{"only the field", ctx, plain, true, false},
		{"only the header", withHeader, plain, false, false},
		{"both", withHeader, plain, true, true},
		{"stubs on the connection of the Go client", ctx, n.GraphClient, true, false},
	} {
		page := checked(c.graph.ListEdges(c.ctx, &pb.ListEdgesRequest{
			Vertex:      noteOf("n"),
			Type:        "like",
			Direction:   pb.Direction_IN,
			Order:       pb.Order_OLDEST_FIRST,
			Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE},
			AllowPacked: c.allowPacked,
		}))(t)
		if isPacked := page.Packed != nil; isPacked != c.wantPacked {
			t.Errorf("%s: the page is packed: %t, want %t", c.name, isPacked, c.wantPacked)
		}
		if !page.Unpack(noteOf("n")) || !slices.EqualFunc(page.Edges, want, sameEdge) {
			t.Errorf("%s: got %v, want %v", c.name, page.Edges, want)
		}
	}
}
