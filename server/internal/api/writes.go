package api

import (
	"cmp"
	"context"
	"log/slog"
	"strconv"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

type edgeWriter interface {
	// Mutate applies ms and returns one result per mutation. Mutations with the same source vertex
	// are applied in order. An error means that nothing was changed.
	Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, string, error)
}

// graphService implements liana.v1.Graph.
type graphService struct {
	pb.UnimplementedGraphServer
	schema  schemaFunc
	ids     idCodec
	backend graphBackend
	streams StreamConfig
	metrics Metrics
	log     *slog.Logger
}

// These maps translate field paths in validation errors for requests with a single mutation.
var (
	edgeFields = fieldMap{
		"mutations[0].src_id", "edge.src.id", "mutations[0].dst_id", "edge.dst.id", "mutations[0]", "edge",
		"properties", "edge.properties",
	}
	endpointFields = fieldMap{
		"mutations[0].src_id", "src.id", "mutations[0].dst_id", "dst.id", "mutations[0].type", "type",
	}
)

func (s *graphService) AddEdge(ctx context.Context, req *pb.AddEdgeRequest) (*pb.AddEdgeResponse, error) {
	changed, token, err := s.writeEdge(ctx, graph.OpAdd, req.GetEdge(), req.GetWait())
	if err != nil {
		return nil, err
	}
	return &pb.AddEdgeResponse{Changed: changed, Token: token}, nil
}

func (s *graphService) UpdateEdge(ctx context.Context, req *pb.UpdateEdgeRequest) (*pb.UpdateEdgeResponse, error) {
	changed, token, err := s.writeEdge(ctx, graph.OpUpdate, req.GetEdge(), req.GetWait())
	if err != nil {
		return nil, err
	}
	return &pb.UpdateEdgeResponse{Changed: changed, Token: token}, nil
}

func (s *graphService) writeEdge(ctx context.Context, op graph.Op, e *pb.Edge, wait pb.Wait) (bool, string, error) {
	var def *graph.EdgeTypeDef
	var src, dst uint64
	_, err := s.ids.write(ctx, func(sc schemaCodec) (err error) {
		def, src, dst, err = sc.creating(createsEdge(op)).decodeEndpoints("edge.", e.GetType(), e.GetSrc(), e.GetDst())
		return err
	})
	if err != nil {
		return false, "", err
	}
	props, err := graph.EncodeProps(e.GetProperties())
	if err != nil {
		return false, "", edgeFields.rename(err)
	}
	m := graph.Mutation{Op: op, Type: def.ID, Src: src, Dst: dst, Time: e.GetTime(), Props: props}
	return s.mutateOne(ctx, m, wait, edgeFields)
}

func (s *graphService) DeleteEdge(ctx context.Context, req *pb.DeleteEdgeRequest) (*pb.DeleteEdgeResponse, error) {
	var def *graph.EdgeTypeDef
	var src, dst uint64
	_, err := s.ids.write(ctx, func(sc schemaCodec) (err error) {
		def, src, dst, err = sc.decodeEndpoints("", req.GetType(), req.GetSrc(), req.GetDst())
		return err
	})
	if err != nil {
		return nil, err
	}
	m := graph.Mutation{Op: graph.OpDelete, Type: def.ID, Src: src, Dst: dst}
	changed, token, err := s.mutateOne(ctx, m, req.GetWait(), endpointFields)
	if err != nil {
		return nil, err
	}
	return &pb.DeleteEdgeResponse{Changed: changed, Token: token}, nil
}

// mutateOne applies a single mutation. If the edge is stored but its inverse edge (the copy in the
// destination's list) is not written yet, mutateOne returns an error whose metadata carries the
// fields of the response.
func (s *graphService) mutateOne(ctx context.Context, m graph.Mutation, wait pb.Wait, p fieldMap) (bool, string, error) {
	w, err := decodeWait(wait)
	if err != nil {
		return false, "", err
	}
	results, token, err := s.backend.Mutate(ctx, []graph.Mutation{m}, w)
	if err != nil {
		return false, "", p.rename(err)
	}
	r := results[0]
	s.metrics.CountOutcomes([]pb.Outcome{encodeOutcome(r.Outcome)})
	switch {
	case r.Outcome == graph.Missing:
		return false, "", graph.ErrNoEdge
	case r.Outcome == graph.InversePending:
		err := cmp.Or(r.Err, graph.ErrInversePending)
		return false, "", rpcerr.WithMetadata(err, "changed", strconv.FormatBool(r.Changed), "token", token)
	case r.Err != nil:
		return false, "", p.rename(r.Err)
	}
	return r.Changed, token, nil
}

func (s *graphService) MutateEdges(ctx context.Context, req *pb.MutateEdgesRequest) (*pb.MutateEdgesResponse, error) {
	b, err := s.mutateBatch(ctx, req.GetMutations(), req.GetWait())
	if err != nil {
		return nil, err
	}
	return &pb.MutateEdgesResponse{Outcomes: b.outcomes, Errors: b.errors, Token: b.token}, nil
}

type batchResult struct {
	outcomes []pb.Outcome
	errors   []*pb.MutationError
	token    string
}

// mutateBatch applies a batch. An error means that no mutation was applied.
func (s *graphService) mutateBatch(ctx context.Context, batch []*pb.Mutation, wait pb.Wait) (batchResult, error) {
	w, err := decodeWait(wait)
	if err != nil {
		return batchResult{}, err
	}
	var ms []graph.Mutation
	_, err = s.ids.write(ctx, func(sc schemaCodec) (err error) {
		ms, err = decodeMutations(sc, batch)
		return err
	})
	if err != nil {
		return batchResult{}, err
	}
	results, token, err := s.backend.Mutate(ctx, ms, w)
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
			Index: uint32(i), Reason: v.Reason, Message: v.Message, Retryable: v.Retryable(),
		})
	}
	s.metrics.CountOutcomes(a.outcomes)
	return a, nil
}

func decodeMutations(sc schemaCodec, batch []*pb.Mutation) ([]graph.Mutation, error) {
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
		sc := sc.creating(createsEdge(op))
		src, srcErr := sc.decodeID("src_id", def.From, m.GetSrcId())
		dst, dstErr := sc.decodeID("dst_id", def.To, m.GetDstId())
		if err := cmp.Or(srcErr, dstErr); err != nil {
			return nil, prefixField(elementPath("mutations", i), err)
		}
		ms[i] = graph.Mutation{Op: op, Type: def.ID, Src: src, Dst: dst, Time: m.GetTime(), Props: props}
	}
	return ms, nil
}
