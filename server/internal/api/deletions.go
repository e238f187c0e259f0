package api

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

func (s *backupService) GetDeletions(
	ctx context.Context, req *toolsv1.GetDeletionsRequest,
) (*toolsv1.GetDeletionsResponse, error) {
	reqs, err := decodeInternalVertices(req.GetVertices(), graph.JobRequest{Op: graph.VertexGetDeletion})
	if err != nil {
		return nil, err
	}

	resp := &toolsv1.GetDeletionsResponse{Times: make([]int64, len(reqs))}
	if s.schemas.FeatureLevel() < graph.DeletionRecordLevel {
		return resp, nil // The shards have no records, and an older node would reject the question.
	}

	results, err := s.jobs.VertexJobs(ctx, reqs)
	if err != nil {
		return nil, err
	}
	for i, r := range results {
		if r.Err != nil {
			return nil, r.Err
		}
		resp.Times[i] = r.Job.StartTime
	}
	return resp, nil
}

func (s *backupService) RepeatDeletions(
	ctx context.Context, req *toolsv1.RepeatDeletionsRequest,
) (*toolsv1.RepeatDeletionsResponse, error) {
	if level := s.schemas.FeatureLevel(); level < graph.DeletionRecordLevel {
		return nil, graph.Invalidf("request", "a cluster that remembers its deletions",
			"the cluster is at feature level %d; see docs/recovery.md#repeat-lost-jobs", level)
	}

	caller, _ := ctx.Value(callerKey{}).(string)
	reqs, err := decodeInternalVertices(req.GetVertices(), graph.JobRequest{Op: graph.VertexDelete, Caller: caller})
	if err != nil {
		return nil, err
	}
	if n := len(req.GetTimes()); n != len(reqs) {
		return nil, graph.Invalidf("times", "one time for each vertex", "has %d for %d vertices", n, len(reqs))
	}

	recorded, err := s.GetDeletions(ctx, &toolsv1.GetDeletionsRequest{Vertices: req.GetVertices()})
	if err != nil {
		return nil, err
	}

	var lost []graph.JobRequest
	for i, time := range req.GetTimes() {
		if recorded.Times[i] < time {
			lost = append(lost, reqs[i])
		}
	}
	if len(lost) == 0 {
		return new(toolsv1.RepeatDeletionsResponse), nil
	}

	results, err := s.jobs.VertexJobs(ctx, lost)
	if err != nil {
		return nil, err
	}
	if err := jobsError(graph.VertexDelete, results); err != nil {
		return nil, err
	}
	return &toolsv1.RepeatDeletionsResponse{Repeated: uint32(len(lost))}, nil
}

// decodeInternalVertices returns a copy of req for each vertex.
func decodeInternalVertices(vertices *toolsv1.InternalVertices, req graph.JobRequest) ([]graph.JobRequest, error) {
	types, ids := vertices.GetTypes(), vertices.GetIds()
	if err := graph.ValidateBatchSize("vertices", len(ids)); err != nil {
		return nil, err
	}
	if len(types) != len(ids) {
		return nil, graph.Invalidf("vertices.types", "one type for each ID", "has %d for %d IDs", len(types), len(ids))
	}

	reqs := slices.Repeat([]graph.JobRequest{req}, len(ids))
	for i, t := range types {
		if t > graph.MaxTypeID {
			return nil, graph.Invalidf("vertices.types", "vertex types of the schema", "has %d", t)
		}
		reqs[i].Vertex = graph.Vertex{Type: graph.VertexType(t), ID: ids[i]}
	}
	return reqs, nil
}
