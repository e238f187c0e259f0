package api

import (
	"context"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/query"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

type setQuerier interface {
	Combine(ctx context.Context, opts graph.ReadOptions, q query.SetQuery) (query.SetPage, error)
	// IntersectMany returns one result per element of q.Lists.
	IntersectMany(
		ctx context.Context, opts graph.ReadOptions, q query.ManyQuery,
	) ([]query.ManyResult, *graph.Token, error)
}

func (s *graphService) CombineLists(
	ctx context.Context, req *pb.CombineListsRequest,
) (_ *pb.CombineListsResponse, err error) {
	q := query.SetQuery{
		PageSize:  int(req.GetPageSize()),
		PageToken: req.GetPageToken(),
		MaxEdges:  int(req.GetMaxEdges()),
		CountOnly: req.GetCountOnly(),
	}
	if q.Op, err = decodeSetOp(req.GetOp()); err != nil {
		return nil, err
	}

	session, err := s.sessions.read(ctx, req, func(sc schemaCodec) (err error) {
		if q.A, err = sc.decodeSetSide("a", req.GetA()); err != nil {
			return err
		}
		q.B, err = sc.decodeSetSide("b", req.GetB())
		return err
	})
	if err != nil {
		return nil, err
	}

	page, err := s.backend.Combine(ctx, session.ReadOptions, q)
	if err != nil {
		return nil, readFields.rename(err)
	}

	enc := s.ids.encoder(session.sc, len(page.Members))
	resp := &pb.CombineListsResponse{
		Members:       enc.encodeMembers(page.Members),
		NextPageToken: page.Next,
		Token:         session.extend(ctx, page.Token),
		Count:         int64(page.Count),
		LimitReached:  q.CountOnly && page.Next != "",
	}
	return resp, enc.flush(ctx)
}

func decodeSetOp(op pb.SetOp) (query.SetOp, error) {
	switch op {
	case pb.SetOp_INTERSECTION:
		return query.Intersect, nil
	case pb.SetOp_DIFFERENCE:
		return query.Difference, nil
	case pb.SetOp_UNION:
		return query.Union, nil
	}
	return 0, graph.Invalidf("op", "INTERSECTION, DIFFERENCE, UNION", "is missing or unknown (%d)", op)
}

// decodeSetSide returns an operand of a set operation.
func (sc schemaCodec) decodeSetSide(field string, l *pb.EdgeList) (query.SetSide, error) {
	list, err := decodeList(sc, l)
	if err != nil {
		return query.SetSide{}, graph.PrefixField(field, err)
	}
	window, err := decodeWindow(l.GetWindow())
	if err != nil {
		return query.SetSide{}, graph.PrefixField(field, err)
	}
	return query.SetSide{List: list.ListKey, NeighborType: list.neighbor, Window: window}, nil
}

// maxMemberBytes limits the encoded size of the vertices in a set operation's response, so that the
// response fits in a 4 MiB gRPC message.
const maxMemberBytes = 4<<20 - 64<<10

// fittingMembers returns the length of the longest prefix of ms whose encoding is certain to fit in
// size bytes.
func (sc schemaCodec) fittingMembers(ms []query.SetMember, size int) int {
	for i, m := range ms {
		// Protobuf adds 8 bytes of tags and lengths to each member. A member also has two timestamps of
		// at most 11 bytes each.
		if size -= 8 + 2*11 + sc.maxVertexBytes(m.Type); size < 0 {
			return i
		}
	}
	return len(ms)
}

func (enc *encoder) encodeMembers(ms []query.SetMember) []*pb.SetMember {
	out := newMessages[pb.SetMember](len(ms))
	times := make([]int64, 0, 2*len(ms))
	for i, x := range ms {
		m := out[i]
		m.Type = enc.VertexTypeName(x.Type)
		enc.setID(&m.Id, graph.Vertex{Type: x.Type, ID: x.ID})

		if x.InA {
			times = append(times, x.TimeA)
			m.ATime = &times[len(times)-1]
		}
		if x.InB {
			times = append(times, x.TimeB)
			m.BTime = &times[len(times)-1]
		}
	}
	return out
}

func (s *graphService) IntersectMany(
	ctx context.Context, req *pb.IntersectManyRequest,
) (*pb.IntersectManyResponse, error) {
	var q query.ManyQuery
	session, err := s.sessions.read(ctx, req, func(sc schemaCodec) (err error) {
		q, err = sc.decodeIntersectMany(req)
		return err
	})
	if err != nil {
		return nil, err
	}
	if len(q.Lists) == 0 {
		return &pb.IntersectManyResponse{Token: session.extend(ctx, nil)}, nil
	}

	results, token, err := s.backend.IntersectMany(ctx, session.ReadOptions, q)
	if err != nil {
		return nil, fieldMap{"token", "consistency.token", "b", "vertices"}.rename(err)
	}

	resp := &pb.IntersectManyResponse{Token: session.extend(ctx, token)}
	enc := s.ids.encoder(session.sc, len(results))
	for _, r := range results {
		n := session.sc.fittingMembers(r.Members, maxMemberBytes/len(results))
		resp.Results = append(resp.Results, &pb.IntersectManyResult{
			Members:      enc.encodeMembers(r.Members[:n]),
			More:         r.More || n < len(r.Members),
			Count:        int64(r.Count),
			LimitReached: r.LimitReached,
		})
	}
	return resp, enc.flush(ctx)
}

func (sc schemaCodec) decodeIntersectMany(req *pb.IntersectManyRequest) (q query.ManyQuery, err error) {
	q = query.ManyQuery{
		Limit:         int(req.GetLimit()),
		MaxEdges:      int(req.GetMaxEdges()),
		IncludeCounts: req.GetIncludeCounts(),
	}
	if q.Window, err = decodeWindow(req.GetWindow()); err != nil {
		return q, err
	}
	if q.A, err = sc.decodeSetSide("a", req.GetA()); err != nil {
		return q, err
	}
	if k := req.GetVertices().Len(); k > query.MaxManyLists {
		return q, graph.Invalidf("vertices", "at most 1000", "the request has %d vertices", k)
	}
	kinds := []*pb.ListKind{{Type: req.GetType(), Direction: req.GetDirection()}}
	err = decodeLists(sc, req.GetVertices(), kinds, func(l *edgeList) { q.Lists = append(q.Lists, l.ListKey) })
	return q, fieldMap{"lists[0].type", "type", "lists[0].direction", "direction"}.rename(err)
}
