package storetest

import (
	"context"

	"github.com/lianadb/liana/graph"
)

// JobRunner is a store, a router or a peer client.
type JobRunner interface {
	VertexJobs(ctx context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error)
}

// VertexJob sends one request, and returns its result.
func VertexJob(ctx context.Context, to JobRunner, req graph.JobRequest) (graph.VertexJob, error) {
	results, err := to.VertexJobs(ctx, []graph.JobRequest{req})
	if err != nil {
		return graph.VertexJob{}, err
	}
	return results[0].Job, results[0].Err
}
