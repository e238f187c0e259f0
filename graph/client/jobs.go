package client

import (
	"context"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// VertexState indicates whether a vertex is visible, and whether a background job is deleting,
// hiding or restoring it.
type VertexState int32

// These are the states of a vertex. Once a deletion finishes, the vertex is Active again and can
// receive new edges.
const (
	Active    = VertexState(pb.VertexState_VERTEX_ACTIVE)
	Deleting  = VertexState(pb.VertexState_VERTEX_DELETING)
	Hiding    = VertexState(pb.VertexState_VERTEX_HIDING)
	Hidden    = VertexState(pb.VertexState_VERTEX_HIDDEN)
	Restoring = VertexState(pb.VertexState_VERTEX_RESTORING)
)

func (s VertexState) String() string { return pb.VertexState(s).String() }

// Job is the progress of deleting, hiding or restoring a vertex in the background. A session's
// read-your-writes guarantee does not cover the changes that a job makes.
type Job struct {
	Vertex Vertex
	State  VertexState
	Start  time.Time
	// Done is the number of edges processed so far. Total is the number of edges that the vertex had
	// when the job started.
	Done, Total int64
}

func fromJob(j *pb.VertexJob) Job {
	return Job{
		fromVertex(j.GetVertex()), VertexState(j.GetState()), fromMicros(j.GetStartTime()), int64(j.GetDone()),
		int64(j.GetTotal()),
	}
}

// DeleteVertex starts a job that deletes the edges of a vertex in both directions, and its counters.
func (c *Client) DeleteVertex(ctx context.Context, v Vertex) (Job, error) {
	job, err := c.graph.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: v.proto()})
	return fromJob(job), err
}

// HideVertex starts a job that hides the edges of a vertex from all lists and counts.
func (c *Client) HideVertex(ctx context.Context, v Vertex) (Job, error) {
	job, err := c.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: v.proto()})
	return fromJob(job), err
}

// RestoreVertex starts a job that makes the edges of a hidden vertex visible again.
func (c *Client) RestoreVertex(ctx context.Context, v Vertex) (Job, error) {
	job, err := c.graph.RestoreVertex(ctx, &pb.RestoreVertexRequest{Vertex: v.proto()})
	return fromJob(job), err
}

// GetJob returns the state of a vertex and the progress of its job.
func (c *Client) GetJob(ctx context.Context, v Vertex) (Job, error) {
	job, err := c.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: v.proto()})
	return fromJob(job), err
}

// ListJobs returns up to 10,000 running vertex jobs.
func (c *Client) ListJobs(ctx context.Context) ([]Job, error) {
	resp, err := c.graph.ListJobs(ctx, &pb.ListJobsRequest{})
	return convert(resp.GetVertices(), fromJob), err
}
