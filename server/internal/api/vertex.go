package api

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// vertexJobRunner deletes, hides, unhides and clears vertices in background jobs.
type vertexJobRunner interface {
	VertexJob(ctx context.Context, req graph.JobRequest) (graph.VertexJob, error)
	// Jobs returns the running jobs of each shard.
	Jobs(ctx context.Context) ([]graph.ShardJobs, error)
}

type callerKey struct{}

// WithCaller returns a context that attributes the jobs that a call starts to the named API key.
func WithCaller(ctx context.Context, caller string) context.Context {
	return context.WithValue(ctx, callerKey{}, caller)
}

func (s *graphService) DeleteVertex(ctx context.Context, req *pb.DeleteVertexRequest) (*pb.VertexJob, error) {
	return s.vertexJob(ctx, graph.VertexDelete, req.GetVertex(), req.GetWriter())
}

func (s *graphService) HideVertex(ctx context.Context, req *pb.HideVertexRequest) (*pb.VertexJob, error) {
	return s.vertexJob(ctx, graph.VertexHide, req.GetVertex(), req.GetWriter())
}

func (s *graphService) UnhideVertex(ctx context.Context, req *pb.UnhideVertexRequest) (*pb.VertexJob, error) {
	return s.vertexJob(ctx, graph.VertexUnhide, req.GetVertex(), req.GetWriter())
}

func (s *graphService) GetVertexJob(ctx context.Context, req *pb.GetVertexJobRequest) (*pb.VertexJob, error) {
	if req.GetType() == "" {
		return s.vertexJob(ctx, graph.VertexGet, req.GetVertex(), nil)
	}
	job, err := s.startJob(ctx, req.GetVertex(), nil, func(sc schemaCodec) (graph.JobRequest, error) {
		def, _, err := sc.decodeDirectedType("type", req.GetType(), graph.Out)
		if err != nil {
			return graph.JobRequest{}, err
		}
		v, err := sc.creating(false).decodeVertex("vertex", req.GetVertex())
		return graph.JobRequest{Op: graph.VertexGet, Vertex: v, Clear: graph.Clear{Type: def.ID}}, err
	})
	if err == nil {
		job.State = pb.VertexState_VERTEX_STATE_UNSPECIFIED // The caller may have access only to the edge type.
	}
	return job, err
}

func (s *graphService) ClearEdges(ctx context.Context, req *pb.ClearEdgesRequest) (*pb.VertexJob, error) {
	writer := req.GetWriter()
	return s.startJob(ctx, req.GetVertex(), writer, func(sc schemaCodec) (job graph.JobRequest, err error) {
		var k listKind
		if k.dir, err = decodeDirection("direction", req.GetDirection()); err != nil {
			return job, err
		}
		if k.def, k.dir, err = sc.decodeDirectedType("type", req.GetType(), k.dir); err != nil {
			return job, err
		}
		remembered := k.def.ConflictWindow > 0 || hasDroppedNamesake(sc, req.GetVertex())
		v, err := sc.creating(remembered || writer != nil).decodeVertex("vertex", req.GetVertex())
		if err == nil {
			_, err = sc.selectList(v, k)
		}
		c := graph.Clear{Type: k.def.ID, Dir: k.dir, Before: req.GetBefore()}
		return graph.JobRequest{Op: graph.VertexClear, Vertex: v, Clear: c}, err
	})
}

func (s *graphService) vertexJob(
	ctx context.Context, op graph.VertexOp, v *pb.Vertex, writer *pb.WriterCall,
) (*pb.VertexJob, error) {
	return s.startJob(ctx, v, writer, func(sc schemaCodec) (graph.JobRequest, error) {
		t, _ := sc.VertexType(v.GetType())
		hasTombstones := slices.ContainsFunc(sc.EdgeTypes(), func(d *graph.EdgeTypeDef) bool {
			return d.ConflictWindow > 0 && (d.From == t || d.To == t)
		})
		remembered := op == graph.VertexDelete && (hasTombstones || hasDroppedNamesake(sc, v))
		x, err := sc.creating(op == graph.VertexHide || remembered || writer != nil).decodeVertex("vertex", v)
		return graph.JobRequest{Op: op, Vertex: x}, err
	})
}

// hasDroppedNamesake reports whether v's type has the name of a dropped one. An undo of that drop must know of v's
// deletion, even if the new type has never had v.
func hasDroppedNamesake(sc schemaCodec, v *pb.Vertex) bool {
	return slices.Contains(sc.DroppedSince(0), "vertex type "+v.GetType())
}

// startJob runs the operation on v that decode returns, unless v has an unknown string ID. decode must
// create the ID if the operation affects later writes. Even a vertex without data must be marked as
// hidden, or get the tombstones that defeat late adds. A call with a writer must always reach the shard,
// which would otherwise apply a delayed attempt once the vertex has data.
func (s *graphService) startJob(
	ctx context.Context, v *pb.Vertex, writer *pb.WriterCall, decode func(schemaCodec) (graph.JobRequest, error),
) (*pb.VertexJob, error) {
	id, err := decodeWriter(writer)
	if err != nil {
		return nil, err
	}

	var req graph.JobRequest
	var unknown bool
	ctx, err = s.ids.write(ctx, func(sc schemaCodec) (err error) {
		req, err = decode(sc)
		req.ID = id
		unknown = sc.StringIDs(req.Vertex.Type) && req.Vertex.IsPlaceholder()
		return err
	}, func(md *graph.Metadata) error { return md.ValidateJobRequest(req) })
	if err != nil {
		return nil, err
	}
	if unknown {
		return encodeVertexJob(v, graph.VertexJob{}), nil
	}
	req.Caller, _ = ctx.Value(callerKey{}).(string)
	job, err := s.backend.VertexJob(ctx, req)
	if err != nil {
		return nil, err
	}
	return encodeVertexJob(v, job), nil
}

// These constants limit the vertex jobs in a ListJobsResponse. With long IDs and names, the message would
// otherwise exceed gRPC's limit of 4 MiB.
const (
	maxListedJobs   = 10_000
	maxJobListBytes = 4_000_000
)

func (s *graphService) ListJobs(ctx context.Context, _ *pb.ListJobsRequest) (*pb.ListJobsResponse, error) {
	enc := s.ids.encoder(s.ids.codec(), 0)
	all, err := s.backend.Jobs(ctx)
	if err != nil {
		return nil, err
	}

	resp := &pb.ListJobsResponse{Drop: enc.encodeDropJob(all)}
	remaining := map[graph.Backfill]float64{} // fraction of all slots that each backfill has left
	for _, shard := range all {
		for _, j := range shard.Vertices[:min(len(shard.Vertices), maxListedJobs-len(resp.Vertices))] {
			resp.Vertices = append(resp.Vertices, encodeVertexJob(enc.vertex(j.Vertex), j))
		}
		for _, b := range shard.Backfills {
			remaining[graph.Backfill{Vertex: b.Vertex, Metric: b.Metric}] += (1 - b.Done) * shard.SlotFraction
		}
	}

	order := slices.SortedFunc(maps.Keys(remaining), func(a, b graph.Backfill) int {
		return int(a.Vertex)<<16 + int(a.Metric) - int(b.Vertex)<<16 - int(b.Metric)
	})
	for _, b := range order {
		b.Done = 1 - remaining[graph.Backfill{Vertex: b.Vertex, Metric: b.Metric}]
		resp.Backfills = append(resp.Backfills, encodeBackfills(enc.Schema, []graph.Backfill{b})...)
	}

	if err := enc.flush(ctx); err != nil {
		return nil, err
	}

	for len(resp.Vertices) > 0 && proto.Size(resp) > maxJobListBytes {
		resp.Vertices = resp.Vertices[:len(resp.Vertices)*9/10]
	}

	return resp, nil
}

func encodeVertexJob(v *pb.Vertex, j graph.VertexJob) *pb.VertexJob {
	return &pb.VertexJob{
		Vertex:    v,
		State:     encodeVertexState(j.State),
		StartTime: j.StartTime,
		Total:     j.Total,
		Done:      j.Done,
		Clearing:  j.Clearing,
		Caller:    j.Caller,
	}
}

func encodeVertexState(s graph.VertexState) pb.VertexState {
	switch s {
	case graph.VertexActive:
		return pb.VertexState_VERTEX_ACTIVE
	case graph.VertexDeleting:
		return pb.VertexState_VERTEX_DELETING
	case graph.VertexHiding:
		return pb.VertexState_VERTEX_HIDING
	case graph.VertexHidden:
		return pb.VertexState_VERTEX_HIDDEN
	case graph.VertexUnhiding:
		return pb.VertexState_VERTEX_UNHIDING
	}
	return pb.VertexState_VERTEX_STATE_UNSPECIFIED
}
