package server

import (
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestGetVerticesHonorsKeyRestrictions(t *testing.T) {
	r := newTestEnv(t, nil)
	ctx := withKey(t.Context(), newKeyring(t, r.Server).likes)
	likes := []*pb.ListKind{{Type: "like", Direction: pb.Direction_IN}}
	for req, want := range map[*pb.GetVerticesRequest]codes.Code{
		{Counts: likes}:                                                             codes.OK,
		{ViewerEdges: []string{"like"}}:                                             codes.OK,
		{Counts: likes, ViewerEdges: []string{"favorite"}}:                          codes.PermissionDenied,
		{Counts: likes, Metrics: []string{"views"}}:                                 codes.PermissionDenied,
		{Counts: likes, MetricWindows: []*pb.MetricWindow{{Metric: "views"}}}:       codes.PermissionDenied,
		{Counts: []*pb.ListKind{{Type: "favorite"}}, ViewerEdges: []string{"like"}}: codes.PermissionDenied,
	} {
		req.Viewer, req.Vertices = user(1), pb.NewVertexBatch(note(1))
		if _, err := r.graph.GetVertices(ctx, req); status.Code(err) != want {
			t.Errorf("GetVertices(%v) = %v, want %v", req, err, want)
		}
	}
}

func TestGetVerticesFitsTheMessageLimit(t *testing.T) {
	testscale.SkipRace(t, "the responses must reach the message limit")
	r := newTestEnv(t, nil)
	props := map[string]string{} // Many short names take the most space on the wire.
	for i := range graph.MaxProps / 4 {
		props[string(rune(128+i))] = ""
	}
	edge := &pb.Edge{Src: user(1), Type: "like", Dst: note(1), Properties: props}
	if _, err := r.graph.AddEdge(t.Context(), &pb.AddEdgeRequest{Edge: edge}); err != nil {
		t.Fatal(err)
	}
	req := &pb.GetVerticesRequest{
		Viewer: user(1), Vertices: pb.NewVertexBatch(slices.Repeat([]*pb.Vertex{note(1)}, 1000)...),
		IncludeDetails: true,
	}
	for _, want := range []codes.Code{codes.OK, codes.InvalidArgument} {
		req.ViewerEdges = append(req.ViewerEdges, "like")
		if _, err := r.graph.GetVertices(t.Context(), req); status.Code(err) != want {
			t.Errorf("%d viewer edges: got %v, want %v", len(req.ViewerEdges), err, want)
		}
	}
}
