package data

import (
	"context"
	"testing"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/proto/clocktest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// slowJobs is a server that finishes at most 3,000 jobs per poll.
type slowJobs struct {
	lianav1.GraphClient
	running          map[string]bool
	started, maxHeld int
}

func (s *slowJobs) HideVertex(
	_ context.Context, req *lianav1.HideVertexRequest, _ ...grpc.CallOption,
) (*lianav1.VertexJob, error) {
	job := new(lianav1.VertexJob)
	for i, id := range req.Vertices.Ids {
		s.running[id] = true
		job.Unfinished = append(job.Unfinished, uint32(i))
	}
	s.started += req.Vertices.Len()
	s.maxHeld = max(s.maxHeld, len(s.running))
	return job, nil
}

func (s *slowJobs) GetVertexJob(
	_ context.Context, req *lianav1.GetVertexJobRequest, _ ...grpc.CallOption,
) (*lianav1.VertexJob, error) {
	job := new(lianav1.VertexJob)
	for i, id := range req.Vertices.Ids {
		if i < 3000 {
			delete(s.running, id)
		} else {
			job.Unfinished = append(job.Unfinished, uint32(i))
		}
	}
	return job, graph.ValidateBatchSize("vertices", req.Vertices.Len())
}

func TestLongFileStaysWithinTheLimitOfJobs(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		var vertices []*lianav1.Vertex
		for id := range uint64(45_000) {
			vertices = append(vertices, &lianav1.Vertex{Type: "user", Id: lianav1.FormatID(id)})
		}

		server := &slowJobs{running: map[string]bool{}}
		job := &setJob{graph: server, bar: cli.Console{HideProgress: true}.NewProgress("edges")}
		if err := job.run(t.Context(), hideVertices, vertices, true); err != nil {
			t.Fatal(err)
		}
		if server.started != len(vertices) || len(server.running) > 0 || server.maxHeld > 2*graph.MaxBatch {
			t.Errorf("started %d jobs, of which %d ran at once and %d remain",
				server.started, server.maxHeld, len(server.running))
		}
	})
}
