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
	cause, err := decodeCause(req)
	if err != nil {
		return nil, nil, err
	}

	ctx, batch, err := decodeItems(ctx, s.ids, "mutations", len(req.GetMutations()),
		func(sc schemaCodec, v graph.WriteValidator, i int, out *graph.Mutation) error {
			*out = graph.Mutation{ID: id, Cause: cause, AllowOld: req.GetAllowOld()}
			out.ID.Ordinal = uint32(i)
			if err := sc.decodeMutation(out, req.GetMutations()[i], req.GetAllow1970()); err != nil {
				return err
			}
			return v.ValidateMutation(*out)
		})
	if err != nil {
		return nil, nil, err
	}

	if since := req.GetUnchangedSince(); since != "" {
		err := watch.RequireUnchanged(batch.valid, since, batch.codec.Schema, s.sessions.issuer.Cluster)
		if err != nil {
			return nil, nil, err
		}
	}

	results, token, err := s.applyMutations(ctx, batch.valid, wait)
	if err != nil {
		return nil, nil, err
	}

	failed := func(err error) graph.MutationResult { return graph.MutationResult{Outcome: graph.Failed, Err: err} }
	return withInvalidItems(results, batch.invalid, failed), token, nil
}

// applyMutations applies the valid mutations of a batch, if it has any.
func (s *graphService) applyMutations(
	ctx context.Context, ms []graph.Mutation, wait graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	if len(ms) == 0 {
		return nil, nil, nil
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

// decodeMutation sets the fields of out that differ between the mutations of a batch.
func (sc schemaCodec) decodeMutation(out *graph.Mutation, m *pb.Mutation, allow1970 bool) (err error) {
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

	if !out.Keep.Has(graph.FieldTime) {
		out.Time = m.GetTime()
	}
	if err := graph.ValidateTimeUnit("time", out.Time, allow1970); err != nil {
		return err
	}
	if err := resolveDeleteTime(def, out, m.GetEdgeTime()); err != nil {
		return err
	}

	out.Type = def.ID
	out.Quota = decodeQuota(m.GetQuota())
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
