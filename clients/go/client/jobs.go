package client

import (
	"context"
	"fmt"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// VertexState indicates whether a vertex is visible, and whether a background job is deleting,
// hiding or unhiding it.
type VertexState int32

// These are the states of a vertex. Once a deletion finishes, the vertex is Active again and can
// receive new edges.
const (
	Active   = VertexState(pb.VertexState_VERTEX_ACTIVE)
	Deleting = VertexState(pb.VertexState_VERTEX_DELETING)
	Hiding   = VertexState(pb.VertexState_VERTEX_HIDING)
	Hidden   = VertexState(pb.VertexState_VERTEX_HIDDEN)
	Unhiding = VertexState(pb.VertexState_VERTEX_UNHIDING)
)

func (s VertexState) String() string { return pb.VertexState(s).String() }

// Job is the progress of deleting, hiding or unhiding a vertex in the background, or of clearing one
// of its lists. A session's read-your-writes guarantee does not cover the changes that a job makes.
type Job struct {
	Vertex Vertex
	State  VertexState
	Start  time.Time
	// Done is the number of edges processed so far. Total is the number of edges that the job had
	// to process when it started.
	Done, Total int64
	// Clearing is true while the job deletes the edges of one list, which does not change State.
	Clearing bool
	// Caller is the API key that started the job, as "NAME (ID)", or "anonymous" in a cluster without keys.
	Caller string
}

// Running reports whether the job has yet to finish.
func (j Job) Running() bool {
	return j.Clearing || j.State == Deleting || j.State == Hiding || j.State == Unhiding
}

func fromJob(j *pb.VertexJob) Job {
	return Job{
		fromVertex(j.GetVertex()), VertexState(j.GetState()), fromMicros(j.GetStartTime()), int64(j.GetDone()),
		int64(j.GetTotal()), j.GetClearing(), j.GetCaller(),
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

// UnhideVertex starts a job that makes the edges of a hidden vertex visible again.
func (c *Client) UnhideVertex(ctx context.Context, v Vertex) (Job, error) {
	job, err := c.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: v.proto()})
	return fromJob(job), err
}

// SetJob is the progress of the jobs of several vertices. In Job, Vertex is zero, and Start, Done and Total cover
// the vertices that are unfinished. Running is true while there is one.
type SetJob struct {
	Job
	// Unfinished holds the vertices that have a running job.
	Unfinished []Vertex
	// Rejected holds the vertices that the call did not change, because they have a conflicting job.
	Rejected []RejectedVertex
}

// RejectedVertex is a vertex whose job could not start.
type RejectedVertex struct {
	Vertex Vertex
	Reason string // VERTEX_DELETING or VERTEX_BUSY
}

// DeleteVertices is DeleteVertex for up to 10,000 vertices, which is much faster than a call for each.
func (c *Client) DeleteVertices(ctx context.Context, vertices []Vertex) (SetJob, error) {
	return callForSet(vertices, func(batch *pb.VertexBatch) (*pb.VertexJob, error) {
		return c.graph.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertices: batch})
	})
}

// HideVertices is HideVertex for up to 10,000 vertices. If some have a conflicting job, the error is a
// [*BatchError]. The result is then valid too, and the job runs for the other vertices.
func (c *Client) HideVertices(ctx context.Context, vertices []Vertex) (SetJob, error) {
	return callForSet(vertices, func(batch *pb.VertexBatch) (*pb.VertexJob, error) {
		return c.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertices: batch})
	})
}

// UnhideVertices is UnhideVertex for up to 10,000 vertices. It fails like HideVertices.
func (c *Client) UnhideVertices(ctx context.Context, vertices []Vertex) (SetJob, error) {
	return callForSet(vertices, func(batch *pb.VertexBatch) (*pb.VertexJob, error) {
		return c.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertices: batch})
	})
}

// GetVertexJobs returns the progress of the jobs of up to 10,000 vertices.
func (c *Client) GetVertexJobs(ctx context.Context, vertices []Vertex) (SetJob, error) {
	return callForSet(vertices, func(batch *pb.VertexBatch) (*pb.VertexJob, error) {
		return c.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertices: batch})
	})
}

// WaitForJobs polls until each of up to 10,000 vertices has been without a running job. If ctx ends first, the
// jobs continue.
func (c *Client) WaitForJobs(ctx context.Context, vertices []Vertex) (SetJob, error) {
	for delay := minBackoff; ; delay = min(2*delay, time.Second) {
		job, err := c.GetVertexJobs(ctx, vertices)
		if err != nil {
			return job, err
		}
		if len(job.Unfinished) == 0 {
			return job, nil
		}

		vertices = job.Unfinished
		if err := sleep(ctx, delay); err != nil {
			return job, err
		}
	}
}

func callForSet(vertices []Vertex, call func(*pb.VertexBatch) (*pb.VertexJob, error)) (SetJob, error) {
	if len(vertices) == 0 {
		return SetJob{Job: Job{State: Active}}, nil
	}
	resp, err := call(pb.NewVertexBatch(convert(vertices, Vertex.proto)...))
	if err != nil {
		return SetJob{}, err
	}

	job := SetJob{Job: fromJob(resp)}
	for _, i := range resp.Unfinished {
		if int(i) >= len(vertices) {
			return SetJob{}, errMalformed
		}
		job.Unfinished = append(job.Unfinished, vertices[i])
	}

	failures := make([]*Error, len(vertices))
	for _, r := range resp.Rejected {
		if int(r.Index) >= len(vertices) {
			return SetJob{}, errMalformed
		}
		job.Rejected = append(job.Rejected, RejectedVertex{Vertex: vertices[r.Index], Reason: r.Reason})
		failures[r.Index] = itemError(r.Reason, vertices[r.Index].String()+" has a conflicting job", false)
	}
	return job, batchError(failures)
}

// ClearEdges starts a job that deletes the edges in a list, including hidden ones. It deletes only the edges from
// list.Since on, and before list.Until, which defaults to the time of the call. The list must have no other filter.
// It fails with ErrVertexBusy if the vertex has a different job. See WaitForClear.
func (c *Client) ClearEdges(ctx context.Context, list List) (Job, error) {
	if list.NeighborType != "" || list.Label != "" {
		return Job{}, fmt.Errorf("liana: %w: ClearEdges supports only the filters Since and Until", ErrInvalid)
	}
	if err := rejectEpoch(list.Since, list.Until); err != nil {
		return Job{}, err
	}

	job, err := c.graph.ClearEdges(ctx, &pb.ClearEdgesRequest{
		Vertex:    list.Vertex.proto(),
		Type:      list.Type,
		Direction: direction(list.Incoming),
		Since:     toMicros(list.Since),
		Until:     toMicros(list.Until),
	})
	return fromJob(job), err
}

// WaitForJob polls until the vertex has no running job, and returns its state. If ctx ends first, the job
// continues.
func (c *Client) WaitForJob(ctx context.Context, v Vertex) (Job, error) { return c.waitJob(ctx, v, "") }

// WaitForClear polls until no job clears the edges of list.Type at list.Vertex. Unlike WaitForJob, it works with
// an API key that is restricted to that edge type. If ctx ends first, the job continues.
func (c *Client) WaitForClear(ctx context.Context, list List) error {
	_, err := c.waitJob(ctx, list.Vertex, list.Type)
	return err
}

func (c *Client) waitJob(ctx context.Context, v Vertex, edgeType string) (Job, error) {
	for delay := minBackoff; ; delay = min(2*delay, time.Second) {
		job, err := c.getJob(ctx, v, edgeType)
		if err != nil {
			return job, err
		}
		if !job.Running() {
			return job, nil
		}

		if err := sleep(ctx, delay); err != nil {
			return job, err
		}
	}
}

// GetVertexJob returns the state of a vertex and the progress of its job.
func (c *Client) GetVertexJob(ctx context.Context, v Vertex) (Job, error) {
	return c.getJob(ctx, v, "")
}

// GetClearJob returns the progress of the job that clears the edges of list.Type at list.Vertex. Unlike
// GetVertexJob, it works with an API key that is restricted to that edge type, and it reports no State.
func (c *Client) GetClearJob(ctx context.Context, list List) (Job, error) {
	return c.getJob(ctx, list.Vertex, list.Type)
}

func (c *Client) getJob(ctx context.Context, v Vertex, edgeType string) (Job, error) {
	job, err := c.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: v.proto(), Type: edgeType})
	return fromJob(job), err
}

// Jobs holds the running background jobs of a cluster.
type Jobs struct {
	// Vertices has at most 10,000 elements.
	Vertices  []Job
	Backfills []Backfill
	// Drop is nil unless the data of dropped types is being deleted.
	Drop *DropJob
}

// Backfill is a job that computes a new metric from existing data.
type Backfill struct {
	VertexType, Metric string
	Done               float64 // from 0 to 1
}

// DropJob is a job that deletes the data of dropped types.
type DropJob struct {
	// Dropped describes the first 100 types, such as "edge type like (to note)".
	Dropped []string
	Done    float64 // from 0 to 1
}

// ListJobs returns the running jobs.
func (c *Client) ListJobs(ctx context.Context) (Jobs, error) {
	resp, err := c.graph.ListJobs(ctx, &pb.ListJobsRequest{})
	if err != nil {
		return Jobs{}, err
	}
	jobs := Jobs{Vertices: convert(resp.Vertices, fromJob)}
	for _, b := range resp.Backfills {
		jobs.Backfills = append(jobs.Backfills, Backfill{b.VertexType, b.Metric, b.Done})
	}
	if resp.Drop != nil {
		jobs.Drop = &DropJob{resp.Drop.Dropped, resp.Drop.Done}
	}
	return jobs, nil
}
