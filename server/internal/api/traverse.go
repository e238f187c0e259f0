package api

import (
	"context"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/query"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

type traverser interface {
	// Traverse calls emit from one goroutine, in order of depth. The vertices of one call fit in a message.
	Traverse(
		ctx context.Context, opts graph.ReadOptions, q query.TraverseQuery, emit func([]query.Reached) error,
	) (query.TraverseResult, error)
}

func (s *graphService) Traverse(req *pb.TraverseRequest, stream grpc.ServerStreamingServer[pb.TraverseResponse]) error {
	ctx := stream.Context()
	var q query.TraverseQuery
	session, err := s.sessions.read(ctx, req, func(sc schemaCodec) (err error) {
		q, err = sc.decodeTraversal(req)
		return err
	})
	if err != nil {
		return err
	}

	end, err := s.backend.Traverse(ctx, session.ReadOptions, q, func(rs []query.Reached) error {
		enc := s.ids.encoder(session.sc, 2*len(rs))
		resp := &pb.TraverseResponse{Vertices: enc.encodeReached(rs)}
		if err := enc.flush(ctx); err != nil {
			return err
		}
		return stream.Send(resp)
	})
	if err != nil {
		return readFields.rename(err)
	}

	return stream.Send(&pb.TraverseResponse{End: encodeTraverseEnd(end, session.extend(ctx, end.Token))})
}

func (sc schemaCodec) decodeTraversal(req *pb.TraverseRequest) (query.TraverseQuery, error) {
	q := query.TraverseQuery{Depth: int(req.GetDepth()), Limit: int(req.GetLimit()), MaxEdges: int(req.GetMaxEdges())}
	var err error
	if q.Start, err = sc.decodeVertex("start", req.GetStart()); err != nil {
		return q, err
	}

	if k := len(req.GetSteps()); k > query.MaxDepth {
		return q, graph.Invalidf("steps", "1 to 16", "the traversal has %d steps", k)
	}
	for i, st := range req.GetSteps() {
		kind, err := sc.decodeListKind(st)
		if err != nil {
			return q, graph.PrefixField(elementPath("steps", i), err)
		}

		step := query.Step{Type: kind.def.ID, Dir: kind.dir, NeighborType: kind.neighbor, Limit: int(st.GetLimit())}
		if step.Window, err = decodeWindow(st.GetWindow()); err != nil {
			return q, graph.PrefixField(elementPath("steps", i), err)
		}
		if step.Order, err = decodeOrder(st.GetOrder()); err != nil {
			return q, graph.PrefixField(elementPath("steps", i), err)
		}
		q.Steps = append(q.Steps, step)
	}
	return q, nil
}

func (enc *encoder) encodeReached(rs []query.Reached) []*pb.ReachedVertex {
	out := newMessages[pb.ReachedVertex](len(rs))
	ends := make([]pb.Vertex, 2*len(rs))
	for i, r := range rs {
		out[i].Vertex = enc.setVertex(&ends[2*i], r.Vertex)
		out[i].From = enc.setVertex(&ends[2*i+1], r.From)
		out[i].Depth = uint32(r.Depth)
	}
	return out
}

func encodeTraverseEnd(e query.TraverseResult, token string) *pb.TraverseEnd {
	out := &pb.TraverseEnd{
		Limit:     int32(e.Query.Limit),
		MaxEdges:  int32(e.Query.MaxEdges),
		EdgesRead: uint64(e.Edges),
		Token:     token,
	}
	for _, st := range e.Query.Steps {
		out.StepLimits = append(out.StepLimits, int32(st.Limit))
	}

	by := map[query.LimitKind]pb.TraverseTruncation_Limit{
		query.StepLimit:   pb.TraverseTruncation_STEP_LIMIT,
		query.VertexLimit: pb.TraverseTruncation_VERTICES,
		query.EdgeLimit:   pb.TraverseTruncation_MAX_EDGES,
	}
	for _, c := range e.Truncations {
		out.Truncations = append(out.Truncations, &pb.TraverseTruncation{
			Limit:    by[c.By],
			Depth:    uint32(c.Depth),
			Vertices: uint32(c.Vertices),
		})
	}
	return out
}
