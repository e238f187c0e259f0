package peer

import (
	"context"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

func (c *calls) ChangeVertex(ctx context.Context, req *peerv1.ChangeVertexRequest) (*peerv1.VertexJob, error) {
	v := graph.Vertex{Type: graph.VertexType(req.GetVertexType()), ID: req.GetVertexId()}
	job, err := c.local.VertexJob(ctx, graph.VertexOp(req.GetOp()), v)
	if err != nil {
		return nil, ToStatus(err)
	}
	return vertexJobToProto(job), nil
}

func (c *calls) GetShardJobs(ctx context.Context, req *peerv1.GetShardJobsRequest) (*peerv1.GetShardJobsResponse, error) {
	jobs, err := c.local.ShardJobs(ctx, req.GetShard())
	if err != nil {
		return nil, ToStatus(err)
	}
	return &peerv1.GetShardJobsResponse{
		Vertices: mapSlice(jobs.Vertices, vertexJobToProto),
		Backfills: mapSlice(jobs.Backfills, func(b graph.Backfill) *peerv1.Backfill {
			return &peerv1.Backfill{VertexType: uint32(b.Vertex), Metric: uint32(b.Metric), Done: b.Done}
		}),
	}, nil
}

func (c *calls) GetVertexStates(ctx context.Context, req *peerv1.GetVertexStatesRequest) (*peerv1.GetVertexStatesResponse, error) {
	types, ids := req.GetVertexTypes(), req.GetVertexIds()
	if len(types) != len(ids) {
		return nil, status.Errorf(codes.InvalidArgument, "%d types of %d vertices", len(types), len(ids))
	}
	vs, states := make([]graph.Vertex, len(ids)), make([]graph.VertexState, len(ids))
	for i := range vs {
		vs[i] = graph.Vertex{Type: graph.VertexType(types[i]), ID: ids[i]}
	}
	plain, err := c.local.VertexStates(ctx, vs, states)
	if err != nil {
		return nil, ToStatus(err)
	}
	res := &peerv1.GetVertexStatesResponse{PlainShards: plain}
	for _, s := range states {
		res.States = append(res.States, byte(s))
	}
	return res, nil
}

// VertexStates implements router.Service.
func (c *Client) VertexStates(ctx context.Context, vs []graph.Vertex, states []graph.VertexState) (plain []uint32, err error) {
	req := &peerv1.GetVertexStatesRequest{}
	for _, v := range vs {
		req.VertexTypes, req.VertexIds = append(req.VertexTypes, uint32(v.Type)), append(req.VertexIds, v.ID)
	}
	res, err := callUnary(ctx, c, false, c.calls.GetVertexStates, req)
	if err != nil {
		return nil, err
	}
	if len(res.GetStates()) != len(vs) {
		return nil, fmt.Errorf("%d states of %d vertices", len(res.GetStates()), len(vs))
	}
	for i, s := range res.GetStates() {
		states[i] = graph.VertexState(s)
	}
	return res.GetPlainShards(), nil
}

// VertexJob implements router.Service.
func (c *Client) VertexJob(ctx context.Context, op graph.VertexOp, v graph.Vertex) (graph.VertexJob, error) {
	res, err := callUnary(ctx, c, op != graph.VertexGet, c.calls.ChangeVertex, &peerv1.ChangeVertexRequest{
		Op: uint32(op), VertexType: uint32(v.Type), VertexId: v.ID,
	})
	if err != nil {
		return graph.VertexJob{}, err
	}
	return vertexJobFromProto(res), nil
}

// ShardJobs implements router.Service.
func (c *Client) ShardJobs(ctx context.Context, shard uint32) (graph.ShardJobs, error) {
	res, err := callUnary(ctx, c, false, c.calls.GetShardJobs, &peerv1.GetShardJobsRequest{Shard: shard})
	if err != nil {
		return graph.ShardJobs{Shard: shard}, err
	}
	return graph.ShardJobs{
		Shard: shard, Vertices: mapSlice(res.GetVertices(), vertexJobFromProto),
		Backfills: mapSlice(res.GetBackfills(), func(b *peerv1.Backfill) graph.Backfill {
			return graph.Backfill{Vertex: graph.VertexType(b.GetVertexType()), Metric: graph.Metric(b.GetMetric()), Done: b.GetDone()}
		}),
	}, nil
}

func vertexJobToProto(j graph.VertexJob) *peerv1.VertexJob {
	return &peerv1.VertexJob{
		VertexType: uint32(j.Vertex.Type), VertexId: j.Vertex.ID, State: uint32(j.State), Began: j.StartTime, Total: j.Total, Done: j.Done,
	}
}

func vertexJobFromProto(j *peerv1.VertexJob) graph.VertexJob {
	return graph.VertexJob{
		Vertex: graph.Vertex{Type: graph.VertexType(j.GetVertexType()), ID: j.GetVertexId()},
		State:  graph.VertexState(j.GetState()), StartTime: j.GetBegan(), Total: j.GetTotal(), Done: j.GetDone(),
	}
}
