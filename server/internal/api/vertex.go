package api

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// vertexJobRunner deletes, hides, unhides and clears vertices in background jobs.
type vertexJobRunner interface {
	VertexJobs(ctx context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error)
	// Jobs returns the running jobs of each shard.
	Jobs(ctx context.Context) ([]graph.ShardJobs, error)
}

type callerKey struct{}

// WithCaller returns a context that attributes the jobs that a call starts to the named API key.
func WithCaller(ctx context.Context, caller string) context.Context {
	return context.WithValue(ctx, callerKey{}, caller)
}

func (s *graphService) DeleteVertex(ctx context.Context, req *pb.DeleteVertexRequest) (*pb.VertexJob, error) {
	return s.changeVertices(ctx, graph.VertexDelete, selectionOf(req), req.GetWriter())
}

func (s *graphService) HideVertex(ctx context.Context, req *pb.HideVertexRequest) (*pb.VertexJob, error) {
	return s.changeVertices(ctx, graph.VertexHide, selectionOf(req), req.GetWriter())
}

func (s *graphService) UnhideVertex(ctx context.Context, req *pb.UnhideVertexRequest) (*pb.VertexJob, error) {
	return s.changeVertices(ctx, graph.VertexUnhide, selectionOf(req), req.GetWriter())
}

func (s *graphService) GetVertexJob(ctx context.Context, req *pb.GetVertexJobRequest) (*pb.VertexJob, error) {
	sel := selectionOf(req)
	job, err := s.runJobs(ctx, sel, nil, func(sc schemaCodec) ([]graph.JobRequest, error) {
		get := graph.JobRequest{Op: graph.VertexGet}
		if req.GetType() != "" {
			def, _, err := sc.decodeDirectedType("type", req.GetType(), graph.Out)
			if err != nil {
				return nil, err
			}
			get.Clear.Type = def.ID
		}
		return sel.decode(sc.creating(false), get)
	})
	if err == nil && req.GetType() != "" {
		job.State = pb.VertexState_VERTEX_STATE_UNSPECIFIED // The caller may have access only to the edge type.
	}
	return job, err
}

func (s *graphService) ClearEdges(ctx context.Context, req *pb.ClearEdgesRequest) (*pb.VertexJob, error) {
	writer := req.GetWriter()
	sel := vertexSelection{one: req.GetVertex()}
	return s.runJobs(ctx, sel, writer, func(sc schemaCodec) (_ []graph.JobRequest, err error) {
		var k listKind
		if k.dir, err = decodeDirection("direction", req.GetDirection()); err != nil {
			return nil, err
		}
		if k.def, k.dir, err = sc.decodeDirectedType("type", req.GetType(), k.dir); err != nil {
			return nil, err
		}

		remembered := k.def.ConflictWindow > 0 || hasDroppedNamesake(sc, req.GetVertex().GetType())
		v, err := sc.creating(remembered || writer != nil).decodeVertex("vertex", req.GetVertex())
		if err == nil {
			_, err = sc.selectList(v, k)
		}
		c := graph.Clear{Type: k.def.ID, Dir: k.dir, Since: req.GetSince(), Until: req.GetUntil()}
		return []graph.JobRequest{{Op: graph.VertexClear, Vertex: v, Clear: c}}, err
	})
}

func (s *graphService) changeVertices(
	ctx context.Context, op graph.VertexOp, sel vertexSelection, writer *pb.WriterCall,
) (*pb.VertexJob, error) {
	create := op != graph.VertexUnhide || writer != nil
	if sel.list == nil {
		return s.runJobs(ctx, sel, writer, func(sc schemaCodec) ([]graph.JobRequest, error) {
			return sel.decode(sc.creating(create), graph.JobRequest{Op: op})
		})
	}

	id, err := decodeWriter(writer)
	if err != nil {
		return nil, err
	}
	if err := sel.checkList(s.schema.codec()); err != nil {
		return nil, err
	}

	ctx, batch, err := decodeItems(ctx, s.ids, "vertices", sel.list.Len(),
		func(sc schemaCodec, _ graph.WriteValidator, i int, out *graph.JobRequest) (err error) {
			*out = graph.JobRequest{Op: op}
			out.Vertex, err = sc.creating(create).decodeVertex("vertex", sel.list.At(i))
			return err
		})
	if err != nil {
		return nil, err
	}

	results, err := s.sendJobs(ctx, batch.codec.Schema, id, batch.valid)
	if err != nil {
		return nil, err
	}

	results = withInvalidItems(results, batch.invalid, func(err error) graph.JobResult {
		return graph.JobResult{Err: err}
	})
	job := encodeListJob(results)
	job.WithoutEdges = indexesWithoutEdges(results)
	return job, nil
}

// hasDroppedNamesake reports whether a vertex type has the name of a dropped one. An undo of that drop must know of
// a clear, even if the new type has never had that vertex.
func hasDroppedNamesake(sc schemaCodec, vertexType string) bool {
	return slices.Contains(sc.DroppedSince(0), "vertex type "+vertexType)
}

// vertexSelection holds the fields vertex and vertices of a request.
type vertexSelection struct {
	one  *pb.Vertex
	list *pb.VertexBatch
}

type vertexRequest interface {
	GetVertex() *pb.Vertex
	GetVertices() *pb.VertexBatch
}

func selectionOf(req vertexRequest) vertexSelection {
	return vertexSelection{one: req.GetVertex(), list: req.GetVertices()}
}

// decode returns a copy of req for each vertex.
func (sel vertexSelection) decode(sc schemaCodec, req graph.JobRequest) (reqs []graph.JobRequest, err error) {
	if sel.list == nil {
		req.Vertex, err = sc.decodeVertex("vertex", sel.one)
		return []graph.JobRequest{req}, err
	}

	if err := sel.checkList(sc); err != nil {
		return nil, err
	}
	vertices, err := sc.decodeVertices(nil, sel.list)
	if err != nil {
		return nil, err
	}

	reqs = slices.Repeat([]graph.JobRequest{req}, len(vertices))
	for i, v := range vertices {
		reqs[i].Vertex = v
	}
	return reqs, nil
}

// checkList checks everything about a list of vertices except its IDs.
func (sel vertexSelection) checkList(sc schemaCodec) error {
	if sel.one != nil {
		return graph.Invalidf("vertices", "vertex or vertices", "cannot be combined with vertex")
	}
	if n := sel.list.Len(); n > graph.MaxBatch {
		return batchSizeError("vertices", n)
	}
	if err := checkVertexBatch(sel.list); err != nil {
		return err
	}

	for i, name := range sel.list.GetTypes() {
		if _, ok := sc.VertexType(name); !ok {
			_, err := sc.decodeVertexType(elementPath("vertices.types", i), name)
			return err
		}
	}
	return nil
}

// runJobs runs the operations that decode returns, except on vertices with an unknown string ID. decode must
// create the IDs if the operation affects later writes. Even a vertex without data must be marked as
// hidden or deleted, or get the tombstones that defeat late adds. A call with a writer must always reach the shard,
// which would otherwise apply a delayed attempt once the vertex has data.
func (s *graphService) runJobs(
	ctx context.Context, sel vertexSelection, writer *pb.WriterCall,
	decode func(schemaCodec) ([]graph.JobRequest, error),
) (*pb.VertexJob, error) {
	id, err := decodeWriter(writer)
	if err != nil {
		return nil, err
	}

	var reqs []graph.JobRequest
	var schema *graph.Schema
	ctx, err = s.ids.write(ctx, func(sc schemaCodec) (err error) {
		schema = sc.Schema
		reqs, err = decode(sc)
		return err
	}, func(md *graph.Metadata) error { return md.ValidateJobRequests(reqs) })
	if err != nil {
		return nil, err
	}

	results, err := s.sendJobs(ctx, schema, id, reqs)
	if err != nil {
		return nil, err
	}

	if sel.list != nil {
		return encodeListJob(results), nil
	}
	if results[0].Err != nil {
		return nil, results[0].Err
	}
	return encodeVertexJob(sel.one, results[0].Job), nil
}

// sendJobs passes reqs to the backend, except those with an unknown string ID. It returns one result for each of reqs.
func (s *graphService) sendJobs(
	ctx context.Context, schema *graph.Schema, id graph.WriteID, reqs []graph.JobRequest,
) ([]graph.JobResult, error) {
	var known []graph.JobRequest
	var indexes []int // of known in reqs
	caller, _ := ctx.Value(callerKey{}).(string)
	for i, req := range reqs {
		if schema.StringIDs(req.Vertex.Type) && req.Vertex.IsPlaceholder() {
			continue
		}
		if id.IsSet() {
			req.ID = id
			req.ID.Ordinal = uint32(i)
		}
		req.Caller = caller
		known = append(known, req)
		indexes = append(indexes, i)
	}

	results := make([]graph.JobResult, len(reqs))
	if len(known) > 0 {
		got, err := s.backend.VertexJobs(ctx, known)
		if err != nil {
			return nil, err
		}
		if err := jobsError(known[0].Op, got); err != nil {
			return nil, err
		}
		for j, i := range indexes {
			results[i] = got[j]
		}
	}

	return results, nil
}

// isJobConflict reports whether err rejects one vertex for all attempts of a call, and leaves the others unaffected.
func isJobConflict(err error) bool {
	return errors.Is(err, graph.ErrDeleting) || errors.Is(err, graph.ErrVertexBusy)
}

// jobsError returns the error of a call if any vertex has a failure other than a conflict. Only the outcome
// "unknown" tells a client that a failed call may have had an effect.
func jobsError(op graph.VertexOp, results []graph.JobResult) (failure error) {
	started := 0
	for _, r := range results {
		switch {
		case r.Err == nil:
			started++
		case isJobConflict(r.Err):
		case failure == nil || graph.IsOutcomeUnknown(r.Err):
			failure = r.Err
		}
	}

	if failure == nil || started == 0 || op == graph.VertexGet || graph.IsOutcomeUnknown(failure) {
		return failure
	}
	return fmt.Errorf("%w (%d of %d): %s",
		rpcerr.ErrPartlyAccepted, started, len(results), rpcerr.Classify(failure).Message)
}

// encodeListJob describes the jobs of a list of vertices together.
func encodeListJob(results []graph.JobResult) *pb.VertexJob {
	var sum graph.VertexJob
	if i := slices.IndexFunc(results, func(r graph.JobResult) bool { return r.Err == nil }); i >= 0 {
		sum.State = results[i].Job.State
		sum.Caller = results[i].Job.Caller
	}

	var unfinished []uint32
	var rejected []*pb.RejectedVertex
	for i, r := range results {
		switch {
		case r.Err != nil:
			rejected = append(rejected, &pb.RejectedVertex{Index: uint32(i), Reason: rpcerr.Classify(r.Err).Reason})
			continue
		case !r.Job.Running():
			continue
		case len(unfinished) == 0:
			sum = r.Job
		default:
			sum.StartTime = min(sum.StartTime, r.Job.StartTime)
			sum.Total += r.Job.Total
			sum.Done += r.Job.Done
		}
		unfinished = append(unfinished, uint32(i))
	}

	job := encodeVertexJob(nil, sum)
	job.Unfinished = unfinished
	job.Rejected = rejected
	return job
}

// indexesWithoutEdges returns the value of pb.VertexJob.WithoutEdges.
func indexesWithoutEdges(results []graph.JobResult) (indexes []uint32) {
	for i, r := range results {
		if r.Err == nil && r.Job.Total == 0 {
			indexes = append(indexes, uint32(i))
		}
	}
	return indexes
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
	remaining := map[graph.Backfill]float64{}           // fraction of all slots that each backfill has left
	for _, c := range s.schema().IncompleteCounters() { // It stays listed until it can be read.
		remaining[graph.Backfill{Vertex: c.Vertex.Type, Metric: c.Metric}] = 0
	}
	for _, shard := range all {
		for _, j := range shard.Vertices[:min(len(shard.Vertices), maxListedJobs-len(resp.Vertices))] {
			resp.Vertices = append(resp.Vertices, encodeVertexJob(enc.vertex(j.Vertex), j))
		}
		for _, b := range shard.Backfills {
			remaining[graph.Backfill{Vertex: b.Vertex, Metric: b.Metric}] += (1 - b.Done) * shard.SlotFraction
		}
		for _, t := range shard.Loading {
			if def, ok := enc.EdgeTypeByID(t); ok && !slices.Contains(resp.LoadingTypes, def.Name) {
				resp.LoadingTypes = append(resp.LoadingTypes, def.Name)
			}
		}
	}

	order := slices.SortedFunc(maps.Keys(remaining), func(a, b graph.Backfill) int {
		return int(a.Vertex)<<16 + int(a.Metric) - int(b.Vertex)<<16 - int(b.Metric)
	})
	for i, b := range order {
		order[i].Done = 1 - remaining[b]
	}
	resp.Backfills = encodeBackfills(enc.Schema, order)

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
