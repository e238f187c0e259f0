package api

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/watch"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

func (s *graphService) MutateEdges(ctx context.Context, req *pb.MutateEdgesRequest) (*pb.MutateEdgesResponse, error) {
	session, err := s.sessions.write(req.GetToken())
	id, idErr := decodeWriteID(req)
	if err := cmp.Or(err, idErr, validateTimeUnits(req.GetMutations(), req.GetAllow1970())); err != nil {
		return nil, err
	}
	b, err := s.mutateBatch(ctx, req.GetMutations(), req, batchIDs{{first: id, count: len(req.GetMutations())}})
	if err != nil {
		return nil, err
	}
	return &pb.MutateEdgesResponse{
		Outcomes:       b.outcomes,
		Errors:         b.errors,
		Token:          session.extend(ctx, b.token),
		Hint:           s.hints.forAll(),
		PreviousLabels: b.previousLabels(0, len(b.outcomes)),
		Quotas:         b.quotas(0, len(b.outcomes)),
	}, nil
}

func validateTimeUnits(batch []*pb.Mutation, allow1970 bool) error {
	for i, m := range batch {
		if mask := m.GetUpdateMask(); len(mask) > 0 && !slices.Contains(mask, pb.EdgeField_TIME) {
			continue // The time is ignored.
		}
		if err := graph.ValidateTimeUnit("time", m.GetTime(), allow1970); err != nil {
			return prefixField(elementPath("mutations", i), err)
		}
	}
	return nil
}

type batchResult struct {
	outcomes []pb.Outcome
	errors   []*pb.MutationError
	token    *graph.Token
	results  []graph.MutationResult
}

// previousLabels returns the previous labels of the mutations from start to end, by their offset from start.
func (b *batchResult) previousLabels(start, end int) (labels map[uint32]string) {
	for i := start; i < end; i++ {
		if label := b.results[i].PreviousLabel; label != "" {
			if labels == nil {
				labels = map[uint32]string{}
			}
			labels[uint32(i-start)] = label
		}
	}
	return labels
}

// quotas is like previousLabels for the status of the mutations' quotas.
func (b *batchResult) quotas(start, end int) (quotas map[uint32]*pb.QuotaStatus) {
	for i := start; i < end; i++ {
		if status := encodeQuotaStatus(b.results[i].Quota); status != nil {
			if quotas == nil {
				quotas = map[uint32]*pb.QuotaStatus{}
			}
			quotas[uint32(i-start)] = status
		}
	}
	return quotas
}

// batchOptions provides the fields that are common to all requests that write a batch.
type batchOptions interface {
	GetWait() pb.Wait
	GetAllowOld() bool
	withCause
}

// withCause is a request that can state the cause of its changes.
type withCause interface {
	GetCause() pb.Cause
}

func decodeCause(req withCause) (graph.Cause, error) {
	switch cause := req.GetCause(); cause {
	case pb.Cause_CAUSE_UNSPECIFIED, pb.Cause_APPLICATION:
		return graph.CauseApplication, nil
	case pb.Cause_IMPORT:
		return graph.CauseImport, nil
	case pb.Cause_UNDO:
		return graph.CauseUndo, nil
	default:
		return 0, graph.Invalidf("cause", "APPLICATION, IMPORT or UNDO", "a write cannot have the cause %v", cause)
	}
}

// batchIDs holds the IDs of the calls whose mutations form a batch, in order.
type batchIDs []callID

type callID struct {
	first graph.WriteID
	count int // number of mutations
}

// assign sets the ID of each mutation of the batch.
func (ids batchIDs) assign(ms []graph.Mutation) {
	for _, call := range ids {
		for i := range call.count {
			ms[i].ID = call.first
			ms[i].ID.Ordinal = uint32(i)
		}
		ms = ms[call.count:]
	}
}

// mutateBatch applies a batch. An error means that no mutation was applied.
func (s *graphService) mutateBatch(
	ctx context.Context, batch []*pb.Mutation, opts batchOptions, ids batchIDs,
) (batchResult, error) {
	w, err := decodeWait(opts.GetWait())
	if err != nil || len(batch) == 0 {
		return batchResult{}, err
	}

	var ms []graph.Mutation
	ctx, err = s.ids.write(ctx, func(sc schemaCodec) (err error) {
		ms, err = decodeMutations(sc, batch, ids, opts.GetAllowOld())
		if err != nil {
			return err
		}
		return s.applyBatchOptions(sc, ms, opts)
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

	a := batchResult{outcomes: make([]pb.Outcome, len(results)), token: token, results: results}
	for i, r := range results {
		a.outcomes[i] = encodeOutcome(r.Outcome)
		if r.Err == nil {
			continue
		}

		v := rpcerr.Report(ctx, s.log, r.Err)
		a.errors = append(a.errors, &pb.MutationError{
			Index:     uint32(i),
			Reason:    v.Reason,
			Message:   v.Message,
			Retryable: v.Retryable(),
			Limit:     v.Limit,
			ResetAt:   v.ResetAt,
		})
	}

	s.metrics.CountOutcomes(a.outcomes)
	return a, nil
}

// applyBatchOptions handles the options that tools set for a whole batch.
func (s *graphService) applyBatchOptions(sc schemaCodec, ms []graph.Mutation, opts batchOptions) error {
	cause, err := decodeCause(opts)
	if err != nil {
		return err
	}
	for i := range ms {
		ms[i].Cause = cause
	}

	if req, ok := opts.(*pb.MutateEdgesRequest); ok && req.GetUnchangedSince() != "" {
		return watch.RequireUnchanged(ms, req.GetUnchangedSince(), sc.Schema, s.ids.dict.Meta().Timeline())
	}
	return nil
}

func decodeMutations(sc schemaCodec, batch []*pb.Mutation, ids batchIDs, allowOld bool) ([]graph.Mutation, error) {
	if len(batch) > graph.MaxBatch {
		return nil, batchSizeError("mutations", len(batch))
	}
	ms := make([]graph.Mutation, len(batch))
	ids.assign(ms)
	for i, m := range batch {
		ms[i] = graph.Mutation{Time: m.GetTime(), Quota: decodeQuota(m.GetQuota()), ID: ms[i].ID, AllowOld: allowOld}
		if err := sc.decodeMutation(&ms[i], m); err != nil {
			return nil, prefixField(elementPath("mutations", i), err)
		}
	}
	return ms, nil
}

// decodeMutation sets the fields of out whose conversion can fail.
func (sc schemaCodec) decodeMutation(out *graph.Mutation, m *pb.Mutation) (err error) {
	if out.Op, err = decodeOp("op", m.GetOp()); err != nil {
		return err
	}
	if out.Keep, err = decodeUpdateMask(out.Op, m.GetUpdateMask()); err != nil {
		return err
	}

	def, err := sc.decodeEdgeType("type", m.GetType())
	if t := m.GetSrcType(); err == nil && t != "" && t != sc.VertexTypeName(def.From) {
		err = endpointTypeError("src_type", "source", def, t, sc.VertexTypeName(def.From))
	}
	if err == nil {
		def, err = sc.decodeVariant("dst_type", def, m.GetDstType())
	}

	switch isDelete := out.Op == graph.OpDelete; {
	case err != nil:
		return err
	case isDelete && len(m.GetProperties()) > 0:
		return graph.Invalidf("properties", "none with DELETE",
			"a DELETE removes the whole edge; use UPDATE to remove properties")
	case isDelete && m.GetExpireAt() != 0:
		return graph.Invalidf("expire_at", "0 with DELETE", "use UPDATE to make an edge expire")
	}

	var propsErr, srcErr, dstErr error
	out.Type, sc = def.ID, sc.creating(needsStableIDs(def, out))
	out.Props, propsErr = decodeAttributes(m)
	out.Src, srcErr = sc.decodeID("src_id", def.From, m.GetSrcId())
	out.Dst, dstErr = sc.decodeID("dst_id", def.To, m.GetDstId())
	out.Conditions, err = sc.decodeConditions(def, m.GetConditions())
	return cmp.Or(checkDeleteTime(def, out), propsErr, srcErr, dstErr, err)
}
