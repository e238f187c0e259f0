package clitest

import (
	"cmp"
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// These fake methods record their requests and return fixed responses.

func (f *FakeServer) Traverse(
	r *lianav1.TraverseRequest, stream grpc.ServerStreamingServer[lianav1.TraverseResponse],
) error {
	f.Record("traverse", r)
	reached := &lianav1.ReachedVertex{Vertex: &lianav1.Vertex{Type: "user", Id: "8"}, Depth: 1, From: r.Start}
	if err := stream.Send(&lianav1.TraverseResponse{Vertices: []*lianav1.ReachedVertex{reached}}); err != nil {
		return err
	}
	return stream.Send(&lianav1.TraverseResponse{End: &lianav1.TraverseEnd{
		Truncations: []*lianav1.TraverseTruncation{
			{Limit: lianav1.TraverseTruncation_STEP_LIMIT, Depth: 2, Vertices: 3},
			{Limit: lianav1.TraverseTruncation_VERTICES, Depth: 3},
		},
		StepLimits: []int32{50, 60}, Limit: 10, Token: "t",
	}})
}

func (f *FakeServer) CombineLists(
	_ context.Context, r *lianav1.CombineListsRequest,
) (*lianav1.CombineListsResponse, error) {
	f.Record("sets", r)
	return &lianav1.CombineListsResponse{
		Members: []*lianav1.SetMember{{Type: "user", Id: "8", ATime: proto.Int64(1e6)}}, NextPageToken: "n", Token: "t",
	}, nil
}

func (f *FakeServer) IntersectMany(
	_ context.Context, r *lianav1.IntersectManyRequest,
) (*lianav1.IntersectManyResponse, error) {
	f.Record("sets", r)
	return &lianav1.IntersectManyResponse{
		Results: []*lianav1.IntersectManyResult{
			{}, {Members: []*lianav1.SetMember{{Type: "user", Id: "8"}}, More: true},
		},
	}, nil
}

// These fake methods simulate vertex jobs. A job that hides a vertex is done by the first GetVertexJob call.

func (f *FakeServer) DeleteVertex(_ context.Context, r *lianav1.DeleteVertexRequest) (*lianav1.VertexJob, error) {
	f.Record("delete vertex", r)
	return &lianav1.VertexJob{Vertex: r.Vertex, State: lianav1.VertexState_VERTEX_DELETING, Total: 7}, nil
}

func (f *FakeServer) HideVertex(_ context.Context, r *lianav1.HideVertexRequest) (*lianav1.VertexJob, error) {
	f.Record("hide vertex", r)
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.States[cli.FormatVertex(r.Vertex)] = lianav1.VertexState_VERTEX_HIDDEN
	return &lianav1.VertexJob{Vertex: r.Vertex, State: lianav1.VertexState_VERTEX_HIDING, Total: 7}, nil
}

func (f *FakeServer) UnhideVertex(_ context.Context, r *lianav1.UnhideVertexRequest) (*lianav1.VertexJob, error) {
	f.Record("unhide vertex", r)
	return &lianav1.VertexJob{Vertex: r.Vertex, State: lianav1.VertexState_VERTEX_ACTIVE}, nil
}

func (f *FakeServer) GetVertexJob(_ context.Context, r *lianav1.GetVertexJobRequest) (*lianav1.VertexJob, error) {
	f.Record("vertex job", r)
	f.Mu.Lock()
	defer f.Mu.Unlock()
	state := cmp.Or(f.States[cli.FormatVertex(r.Vertex)], lianav1.VertexState_VERTEX_ACTIVE)
	return &lianav1.VertexJob{Vertex: r.Vertex, State: state, Total: 7, Done: 7}, nil
}

func (f *FakeServer) ListJobs(context.Context, *lianav1.ListJobsRequest) (*lianav1.ListJobsResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if f.HasNoJobs {
		return new(lianav1.ListJobsResponse), nil
	}
	return &lianav1.ListJobsResponse{
		Vertices: []*lianav1.VertexJob{
			{
				Vertex: &lianav1.Vertex{Type: "user", Id: "8"}, State: lianav1.VertexState_VERTEX_DELETING,
				Total: 1000, Done: 10,
			},
		},
		Backfills: []*lianav1.Backfill{{VertexType: "user", Metric: "likes_received", Done: 0.25}},
	}, nil
}

func (f *FakeServer) ClearEdges(_ context.Context, r *lianav1.ClearEdgesRequest) (*lianav1.VertexJob, error) {
	return &lianav1.VertexJob{Vertex: r.Vertex, State: lianav1.VertexState_VERTEX_ACTIVE, Clearing: true}, nil
}
