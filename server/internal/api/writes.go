package api

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

type edgeWriter interface {
	// Mutate applies ms and returns one result per mutation. Mutations with the same source vertex
	// are applied in order. An error means that nothing was changed.
	Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, *graph.Token, error)
}

// graphService implements liana.v1.Graph.
type graphService struct {
	pb.UnimplementedGraphServer
	schema   schemaFunc
	ids      idCodec
	backend  graphBackend
	streams  StreamConfig
	metrics  Metrics
	log      *slog.Logger
	sessions *sessions
	lookups  *lookups
	combiner *combiner
	hints    hinter
}

// These maps translate the field paths in the backend's validation errors to the field paths of
// requests that write a single edge.
var (
	edgeFields = fieldMap{
		"mutations[0].src_id", "edge.src.id", "mutations[0].dst_id", "edge.dst.id", "mutations[0].quota", "quota",
		"mutations[0]", "edge", "properties", "edge.properties",
	}
	endpointFields = fieldMap{
		"mutations[0].src_id", "src.id", "mutations[0].dst_id", "dst.id", "mutations[0].type", "type",
	}
)

func (s *graphService) AddEdge(ctx context.Context, req *pb.AddEdgeRequest) (*pb.AddEdgeResponse, error) {
	op := graph.OpAdd
	if req.GetUpsert() {
		op = graph.OpUpsert
	}
	r, err := s.writeEdge(ctx, op, req.GetEdge(), req.GetQuota(), req)
	if err != nil {
		return nil, err
	}
	return &pb.AddEdgeResponse{
		Changed: r.Changed, Created: r.Created, Token: r.token, Count: r.Count, Hint: r.hint,
	}, nil
}

func (s *graphService) UpdateEdge(ctx context.Context, req *pb.UpdateEdgeRequest) (*pb.UpdateEdgeResponse, error) {
	r, err := s.writeEdge(ctx, graph.OpUpdate, req.GetEdge(), nil, req)
	if err != nil {
		return nil, err
	}
	return &pb.UpdateEdgeResponse{Changed: r.Changed, Token: r.token, Count: r.Count, Hint: r.hint}, nil
}

func (s *graphService) DeleteEdge(ctx context.Context, req *pb.DeleteEdgeRequest) (*pb.DeleteEdgeResponse, error) {
	r, err := s.writeEdge(ctx, graph.OpDelete,
		&pb.Edge{Src: req.GetSrc(), Type: req.GetType(), Dst: req.GetDst()}, nil, req)
	if err != nil {
		return nil, err
	}
	return &pb.DeleteEdgeResponse{Changed: r.Changed, Token: r.token, Count: r.Count, Hint: r.hint}, nil
}

func (s *graphService) ToggleEdge(ctx context.Context, req *pb.ToggleEdgeRequest) (*pb.ToggleEdgeResponse, error) {
	r, err := s.writeEdge(ctx, graph.OpToggle, req.GetEdge(), req.GetQuota(), req)
	if err != nil {
		return nil, err
	}
	return &pb.ToggleEdgeResponse{Exists: r.Created, Token: r.token, Count: r.Count, Hint: r.hint}, nil
}

// identified provides the fields with which a write request can be deduplicated.
type identified interface {
	GetRequestId() string
	GetWriter() *pb.WriterCall
}

// decodeWriteID returns the ID of the first write in req.
func decodeWriteID(req identified) (id graph.WriteID, _ error) {
	if w := req.GetWriter(); w != nil {
		if id = graph.WriterCall(w.IdHigh, w.IdLow, w.Sequence, uint64(w.AgeMillis)); !id.IsSet() {
			return id, graph.Invalidf("writer", "a random ID in id_high and id_low", "the ID is 0")
		}
	}
	id.Request = req.GetRequestId()
	return id, graph.ValidateWriteID(&id)
}

// edgeWriteOptions provides the fields that are common to all requests that write a single edge.
type edgeWriteOptions interface {
	GetToken() string
	GetWait() pb.Wait
	identified
	GetReturnCount() bool
}

type edgeWriteResult struct {
	graph.MutationResult
	token string
	hint  *pb.WriteHint
}

func (s *graphService) writeEdge(
	ctx context.Context, op graph.Op, e *pb.Edge, quota *pb.Quota, opts edgeWriteOptions,
) (r edgeWriteResult, err error) {
	fields := edgeFields
	if op == graph.OpDelete {
		fields = endpointFields
	}
	session, err := s.sessions.write(opts.GetToken())
	if err != nil {
		return r, err
	}
	wait, err := decodeWait(opts.GetWait())
	if err != nil {
		return r, err
	}
	if opts.GetReturnCount() && wait == graph.WaitForward {
		return r, graph.Invalidf("return_count", "only if wait is BOTH",
			"with wait FORWARD, the write returns before the destination's count is updated")
	}
	early, ok := opts.(interface{ GetAllow1970() bool }) // A delete has no time.
	if err := graph.ValidateTimeUnit("edge.time", e.GetTime(), ok && early.GetAllow1970()); err != nil {
		return r, err
	}
	m := graph.Mutation{Op: op, Time: e.GetTime(), Quota: decodeQuota(quota)}
	if m.ID, err = decodeWriteID(opts); err != nil {
		return r, err
	}
	if m.Props, err = graph.EncodeProps(e.GetProperties()); err != nil {
		return r, fields.rename(err)
	}
	var def *graph.EdgeTypeDef
	ctx, err = s.ids.write(ctx, func(sc schemaCodec) (err error) {
		def, m.Src, m.Dst, err = sc.creating(needsStableIDs(op, &m.ID)).decodeEndpoints(e.GetType(),
			e.GetSrc(), e.GetDst())
		if err != nil && op != graph.OpDelete {
			return prefixField("edge", err)
		}
		return err
	}, func(md *graph.Metadata) error {
		m.Type = def.ID
		return fields.rename(md.NormalizeMutations(md.Schema(), []graph.Mutation{m}))
	})
	if err != nil {
		return r, err
	}
	// Storage swaps the endpoints of a symmetric edge whose source has the larger ID. It would then count the
	// edges of the wrong vertex.
	m.Type, m.ReturnCount = def.ID, opts.GetReturnCount() && !(def.Symmetric && m.Src > m.Dst)
	if r.MutationResult, err = s.mutateOne(ctx, &session, def, m, wait); err != nil {
		return r, fields.rename(err)
	}
	if opts.GetReturnCount() && r.Count == nil {
		r.Count = s.countAfterWrite(ctx, def, m.Dst, r.Token)
	}
	r.token, r.hint = session.extend(ctx, r.Token), s.hints.forEdge(def, m.Src)
	return r, nil
}

// needsStableIDs reports whether a mutation must assign permanent internal IDs to string IDs that
// have none yet. Mutations that may add an edge need them, and so do deletes with a write ID.
// Otherwise, if the edge were added between a delete and its retry, the retry would have different
// internal IDs and would not be recognized as a duplicate.
func needsStableIDs(op graph.Op, id *graph.WriteID) bool { return op.MayAdd() || id.IsSet() }

// mutateOne applies a single mutation. An edge is stored in its source's list and then copied to
// its destination's list. If the backend reports that the copy is still pending, mutateOne returns
// an error and puts the mutation's result in the error's metadata.
func (s *graphService) mutateOne(
	ctx context.Context, session *session, def *graph.EdgeTypeDef, m graph.Mutation, wait graph.Wait,
) (graph.MutationResult, error) {
	r, err := s.combiner.mutate(ctx, def, m, wait)
	if err != nil {
		return r, err
	}
	s.metrics.CountOutcomes([]pb.Outcome{encodeOutcome(r.Outcome)})
	switch r.Outcome {
	case graph.Missing:
		return r, graph.ErrNoEdge
	case graph.InversePending:
		return r, rpcerr.WithMetadata(cmp.Or(r.Err, graph.ErrInversePending),
			"changed", strconv.FormatBool(r.Changed), "created", strconv.FormatBool(r.Created), "token",
			session.extend(ctx, r.Token))
	}
	return r, r.Err
}

// countAfterWrite returns the number of edges to dst after a write. token is the write's consistency
// token, which ensures that the count reflects the write. If counting fails, countAfterWrite returns nil
// instead of an error, so that the successful write is not reported as failed. Counting may use only half
// of the time until ctx's deadline, so that the write's response is still sent in time.
func (s *graphService) countAfterWrite(
	ctx context.Context, def *graph.EdgeTypeDef, dst uint64, token *graph.Token,
) *uint64 {
	timeout := graph.LeaderTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	b := s.lookups.newBatch()
	defer b.release()
	b.addCount(def, graph.In, dst)
	if _, err := b.run(ctx, graph.ReadOptions{Level: graph.AtLeastAsFresh, Token: token}); err != nil {
		rpcerr.Report(ctx, s.log, err) // This logs bugs and corruption.
		return nil
	}
	return new(sumCounts(b.results))
}

func decodeQuota(q *pb.Quota) *graph.Quota {
	if q == nil {
		return nil
	}
	return &graph.Quota{
		Name: q.Name, Limit: q.Limit, PeriodSeconds: q.PeriodSeconds, UTCOffsetSeconds: int64(q.UtcOffsetSeconds),
	}
}

func (s *graphService) MutateEdges(ctx context.Context, req *pb.MutateEdgesRequest) (*pb.MutateEdgesResponse, error) {
	session, err := s.sessions.write(req.GetToken())
	id, idErr := decodeWriteID(req)
	if err := cmp.Or(err, idErr, validateTimeUnits(req.GetMutations(), req.GetAllow1970())); err != nil {
		return nil, err
	}
	b, err := s.mutateBatch(ctx, req.GetMutations(), req.GetWait(), id)
	if err != nil {
		return nil, err
	}
	return &pb.MutateEdgesResponse{
		Outcomes: b.outcomes, Errors: b.errors, Token: session.extend(ctx, b.token), Hint: s.hints.forAll(),
	}, nil
}

func validateTimeUnits(batch []*pb.Mutation, allow1970 bool) error {
	for i, m := range batch {
		// decodeMutations has a better message for a delete with a time.
		err := graph.ValidateTimeUnit("time", m.GetTime(), allow1970)
		if err != nil && m.GetOp() != pb.MutationOp_DELETE {
			return prefixField(elementPath("mutations", i), err)
		}
	}
	return nil
}

type batchResult struct {
	outcomes []pb.Outcome
	errors   []*pb.MutationError
	token    *graph.Token
}

// mutateBatch applies a batch. An error means that no mutation was applied.
func (s *graphService) mutateBatch(
	ctx context.Context, batch []*pb.Mutation, wait pb.Wait, id graph.WriteID,
) (batchResult, error) {
	w, err := decodeWait(wait)
	if err != nil {
		return batchResult{}, err
	}
	var ms []graph.Mutation
	ctx, err = s.ids.write(ctx, func(sc schemaCodec) (err error) {
		ms, err = decodeMutations(sc, batch, id)
		return err
	}, func(md *graph.Metadata) error {
		return md.NormalizeMutations(md.Schema(), ms)
	})
	if err != nil {
		return batchResult{}, err
	}
	results, token, err := s.backend.Mutate(ctx, ms, w)
	if err == nil && !slices.ContainsFunc(results, func(r graph.MutationResult) bool {
		return !errors.Is(r.Err, graph.ErrSchemaChanged)
	}) {
		err = graph.ErrSchemaChanged // No mutation was applied, so the whole batch can be repeated.
	}
	if err != nil {
		return batchResult{}, err
	}
	a := batchResult{outcomes: make([]pb.Outcome, len(results)), token: token}
	for i, r := range results {
		a.outcomes[i] = encodeOutcome(r.Outcome)
		if r.Err == nil {
			continue
		}
		v := rpcerr.Report(ctx, s.log, r.Err)
		a.errors = append(a.errors, &pb.MutationError{
			Index: uint32(i), Reason: v.Reason, Message: v.Message, Retryable: v.Retryable(), Limit: v.Limit,
			ResetAt: v.ResetAt,
		})
	}
	s.metrics.CountOutcomes(a.outcomes)
	return a, nil
}

func decodeMutations(sc schemaCodec, batch []*pb.Mutation, id graph.WriteID) ([]graph.Mutation, error) {
	if len(batch) == 0 || len(batch) > graph.MaxBatch {
		return nil, batchSizeError("mutations", len(batch))
	}
	ms := make([]graph.Mutation, len(batch))
	for i, m := range batch {
		op, err := decodeOp("op", m.GetOp())
		if err != nil {
			return nil, prefixField(elementPath("mutations", i), err)
		}
		def, err := sc.decodeEdgeType("type", m.GetType())
		if t := m.GetSrcType(); err == nil && t != "" && t != sc.VertexTypeName(def.From) {
			err = endpointTypeError("src_type", "source", def, t, sc.VertexTypeName(def.From))
		}
		if err == nil {
			def, err = sc.decodeVariant("dst_type", def, m.GetDstType())
		}
		if err != nil {
			return nil, prefixField(elementPath("mutations", i), err)
		}
		if op == graph.OpDelete && m.GetTime() != 0 {
			return nil, graph.Invalidf(elementPath("mutations", i)+".time", "0 with DELETE",
				"DELETE removes the edge regardless of its time; omit the time")
		}
		if op == graph.OpDelete && len(m.GetProperties()) > 0 {
			return nil, graph.Invalidf(elementPath("mutations", i)+".properties", "none with DELETE",
				"a DELETE removes the whole edge; use UPDATE to remove properties")
		}
		props, err := graph.EncodeProps(m.GetProperties())
		if err != nil {
			return nil, prefixField(elementPath("mutations", i), err)
		}
		sc := sc.creating(needsStableIDs(op, &id))
		src, srcErr := sc.decodeID("src_id", def.From, m.GetSrcId())
		dst, dstErr := sc.decodeID("dst_id", def.To, m.GetDstId())
		if err := cmp.Or(srcErr, dstErr); err != nil {
			return nil, prefixField(elementPath("mutations", i), err)
		}
		id.Ordinal = uint32(i)
		ms[i] = graph.Mutation{
			Op: op, Type: def.ID, Src: src, Dst: dst, Time: m.GetTime(), Props: props,
			Quota: decodeQuota(m.GetQuota()), ID: id,
		}
	}
	return ms, nil
}
