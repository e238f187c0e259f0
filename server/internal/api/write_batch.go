package api

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/watch"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

func (s *graphService) MutateEdges(ctx context.Context, req *pb.MutateEdgesRequest) (*pb.MutateEdgesResponse, error) {
	session, err := s.sessions.write(req.GetToken())
	if err != nil {
		return nil, err
	}
	id, err := decodeWriteID(req)
	if err != nil {
		return nil, err
	}
	if err := validateTimeUnits(req.GetMutations(), req.GetAllow1970()); err != nil {
		return nil, err
	}

	wait, err := decodeWait(req.GetWait())
	if err != nil {
		return nil, err
	}
	if len(req.GetMutations()) == 0 {
		return &pb.MutateEdgesResponse{Token: session.extend(ctx, nil), Hint: s.hints.forAll()}, nil
	}

	results, token, err := s.mutateBatch(ctx, req, id, wait)
	if err != nil {
		return nil, err
	}

	resp := &pb.MutateEdgesResponse{
		Outcomes:       make([]pb.Outcome, len(results)),
		Token:          session.extend(ctx, token),
		Hint:           s.hints.forAll(),
		PreviousLabels: map[uint32]string{},
		Quotas:         map[uint32]*pb.QuotaStatus{},
	}
	for i, r := range results {
		resp.Outcomes[i] = encodeOutcome(r.Outcome)
		if r.Err != nil {
			resp.Errors = append(resp.Errors, reportItemError(ctx, s.log, i, r.Err))
		}
		if r.PreviousLabel != "" {
			resp.PreviousLabels[uint32(i)] = r.PreviousLabel
		}
		if status := encodeQuotaStatus(r.Quota); status != nil {
			resp.Quotas[uint32(i)] = status
		}
	}

	s.metrics.CountOutcomes(resp.Outcomes)
	return resp, nil
}

func validateTimeUnits(batch []*pb.Mutation, allow1970 bool) error {
	for i, m := range batch {
		mask := m.GetUpdateMask()
		namesTime := slices.Contains(mask, pb.EdgeField_TIME) || slices.Contains(mask, pb.EdgeField_ALL_FIELDS)
		if len(mask) > 0 && !namesTime {
			continue // The time is ignored.
		}
		if err := graph.ValidateTimeUnit("time", m.GetTime(), allow1970); err != nil {
			return graph.PrefixField(elementPath("mutations", i), err)
		}
	}
	return nil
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

// mutateBatch applies a batch. An error means that no mutation was applied.
func (s *graphService) mutateBatch(
	ctx context.Context, req *pb.MutateEdgesRequest, id graph.WriteID, wait graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	var ms []graph.Mutation
	ctx, err := s.ids.write(ctx, func(sc schemaCodec) (err error) {
		ms, err = decodeMutations(sc, req.GetMutations(), id, req.GetAllowOld())
		if err != nil {
			return err
		}
		return s.applyBatchOptions(sc, ms, req)
	}, func(md *graph.Metadata) error {
		return md.NormalizeMutations(md.Schema(), ms)
	})
	if err != nil {
		return nil, nil, err
	}

	results, token, err := s.backend.Mutate(ctx, ms, wait)
	if err != nil {
		return nil, nil, err
	}

	usedCurrentSchema := func(r graph.MutationResult) bool { return !errors.Is(r.Err, graph.ErrSchemaChanged) }
	if !slices.ContainsFunc(results, usedCurrentSchema) {
		return nil, nil, graph.ErrSchemaChanged // No mutation was applied, so the whole batch can be repeated.
	}
	return results, token, nil
}

// reportItemError passes the error of a batch's item to rpcerr.Report, and encodes it for the response.
func reportItemError(ctx context.Context, log *slog.Logger, index int, err error) *pb.ItemError {
	v := rpcerr.Report(ctx, log, err)
	return &pb.ItemError{
		Index:     uint32(index),
		Reason:    v.Reason,
		Message:   v.Message,
		Retryable: v.Retryable(),
		Limit:     v.Limit,
		ResetAt:   v.ResetAt,
	}
}

// applyBatchOptions handles the options that tools set for a whole batch.
func (s *graphService) applyBatchOptions(sc schemaCodec, ms []graph.Mutation, req *pb.MutateEdgesRequest) error {
	cause, err := decodeCause(req)
	if err != nil {
		return err
	}
	for i := range ms {
		ms[i].Cause = cause
	}

	if req.GetUnchangedSince() != "" {
		return watch.RequireUnchanged(ms, req.GetUnchangedSince(), sc.Schema, s.sessions.issuer.Cluster)
	}
	return nil
}

func decodeMutations(sc schemaCodec, batch []*pb.Mutation, id graph.WriteID, allowOld bool) ([]graph.Mutation, error) {
	if len(batch) > graph.MaxBatch {
		return nil, batchSizeError("mutations", len(batch))
	}
	ms := make([]graph.Mutation, len(batch))
	for i, m := range batch {
		ms[i] = graph.Mutation{Time: m.GetTime(), Quota: decodeQuota(m.GetQuota()), ID: id, AllowOld: allowOld}
		ms[i].ID.Ordinal = uint32(i)
		if err := sc.decodeMutation(&ms[i], m); err != nil {
			return nil, graph.PrefixField(elementPath("mutations", i), err)
		}
	}
	return ms, nil
}

// decodeMutation sets the fields of out whose conversion can fail.
func (sc schemaCodec) decodeMutation(out *graph.Mutation, m *pb.Mutation) (err error) {
	if out.Op, err = decodeOp("op", m.GetOp()); err != nil {
		return err
	}
	if out.Keep, err = decodeKeptFields(out.Op, m.GetUpdateMask(), m); err != nil {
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

	if err := resolveDeleteTime(def, out, m.GetEdgeTime()); err != nil {
		return err
	}

	out.Type = def.ID
	sc = sc.creating(needsStableIDs(def, out))
	if out.Props, err = decodeAttributes(m); err != nil {
		return err
	}
	if out.Src, err = sc.decodeID("src_id", def.From, m.GetSrcId()); err != nil {
		return err
	}
	if out.Dst, err = sc.decodeID("dst_id", def.To, m.GetDstId()); err != nil {
		return err
	}
	out.Conditions, err = sc.decodeConditions(def, m.GetConditions())
	return err
}
