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
	IntersectMany(ctx context.Context, opts graph.ReadOptions, q query.ManyQuery) ([]query.ManyResult, string, error)
}

// setRequest is an Intersect, Difference or Union request.
type setRequest interface {
	GetA() *pb.EdgeList
	GetB() *pb.EdgeList
	GetPageSize() int32
	GetPageToken() string
	GetMaxEdges() int32
	GetConsistency() *pb.Consistency
}

// setPage is a page of a set operation with its encoded members.
type setPage struct {
	query.SetPage
	members    []*pb.SetMember
	memberType string
}

// combine runs a set operation.
func (s *graphService) combine(ctx context.Context, op query.SetOp, req setRequest) (setPage, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return setPage{}, err
	}
	q := query.SetQuery{Op: op, PageSize: int(req.GetPageSize()), PageToken: req.GetPageToken(), MaxEdges: int(req.GetMaxEdges())}
	var t graph.VertexType
	sc, err := s.ids.read(ctx, opts, func(sc schemaCodec) (err error) {
		if q.A, t, err = sc.decodeSetSide("a", req.GetA()); err != nil {
			return err
		}
		q.B, _, err = sc.decodeSetSide("b", req.GetB())
		return err
	})
	if err != nil {
		return setPage{}, err
	}
	page, err := s.backend.Combine(ctx, opts, q)
	if err != nil {
		return setPage{}, readFields.rename(err)
	}
	enc := s.ids.encoder(sc, len(page.Members))
	return setPage{page, enc.encodeMembers(t, page.Members), sc.VertexTypeName(t)}, enc.flush(ctx)
}

// decodeSetSide returns an operand of a set operation and the vertex type of its members.
func (sc schemaCodec) decodeSetSide(field string, l *pb.EdgeList) (query.SetSide, graph.VertexType, error) {
	list, def, err := decodeList(sc, l)
	if err != nil {
		return query.SetSide{}, 0, prefixField(field, err)
	}
	return query.SetSide{List: list, Window: decodeWindow(l.GetWindow())}, memberType(def, list.Dir), nil
}

// memberType returns the type of the vertices that a list points to.
func memberType(def *graph.EdgeTypeDef, dir graph.Direction) graph.VertexType {
	if dir == graph.In {
		return def.From
	}
	return def.To
}

func (enc *encoder) encodeMembers(t graph.VertexType, ms []query.SetMember) []*pb.SetMember {
	out := make([]*pb.SetMember, len(ms))
	messages, times := make([]pb.SetMember, len(ms)), make([]int64, 0, 2*len(ms))
	for i, x := range ms {
		m := &messages[i]
		enc.setID(&m.Id, graph.Vertex{Type: t, ID: x.ID})
		if x.InA {
			times = append(times, x.TimeA)
			m.ATime = &times[len(times)-1]
		}
		if x.InB {
			times = append(times, x.TimeB)
			m.BTime = &times[len(times)-1]
		}
		out[i] = m
	}
	return out
}

func (s *graphService) Intersect(ctx context.Context, req *pb.IntersectRequest) (*pb.IntersectResponse, error) {
	page, err := s.combine(ctx, query.Intersect, req)
	if err != nil {
		return nil, err
	}
	by := pb.SetSide_A
	if page.ByB {
		by = pb.SetSide_B
	}
	return &pb.IntersectResponse{
		Members: page.members, Type: page.memberType, OrderedBy: by, NextPageToken: page.Next, Token: page.Token,
	}, nil
}

func (s *graphService) Difference(ctx context.Context, req *pb.DifferenceRequest) (*pb.DifferenceResponse, error) {
	page, err := s.combine(ctx, query.Difference, req)
	if err != nil {
		return nil, err
	}
	return &pb.DifferenceResponse{
		Members: page.members, Type: page.memberType, NextPageToken: page.Next, Token: page.Token,
	}, nil
}

func (s *graphService) Union(ctx context.Context, req *pb.UnionRequest) (*pb.UnionResponse, error) {
	page, err := s.combine(ctx, query.Union, req)
	if err != nil {
		return nil, err
	}
	return &pb.UnionResponse{
		Members: page.members, Type: page.memberType, NextPageToken: page.Next, Token: page.Token,
	}, nil
}

func (s *graphService) IntersectMany(ctx context.Context, req *pb.IntersectManyRequest) (*pb.IntersectManyResponse, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return nil, err
	}
	var q query.ManyQuery
	var t graph.VertexType
	sc, err := s.ids.read(ctx, opts, func(sc schemaCodec) (err error) {
		q, t, err = sc.decodeIntersectMany(req)
		return err
	})
	if err != nil {
		return nil, err
	}
	results, token, err := s.backend.IntersectMany(ctx, opts, q)
	if err != nil {
		return nil, fieldMap{"token", "consistency.token", "b", "vertices"}.rename(err)
	}
	resp := &pb.IntersectManyResponse{Type: sc.VertexTypeName(t), Token: token}
	enc := s.ids.encoder(sc, len(results))
	for _, r := range results {
		resp.Results = append(resp.Results, &pb.IntersectManyResult{Members: enc.encodeMembers(t, r.Members), More: r.More})
	}
	return resp, enc.flush(ctx)
}

func (sc schemaCodec) decodeIntersectMany(req *pb.IntersectManyRequest) (q query.ManyQuery, memberType graph.VertexType, err error) {
	q = query.ManyQuery{Window: decodeWindow(req.GetWindow()), Limit: int(req.GetLimit()), MaxEdges: int(req.GetMaxEdges())}
	if q.A, memberType, err = sc.decodeSetSide("a", req.GetA()); err != nil {
		return q, 0, err
	}
	if k := len(req.GetVertices()); k == 0 || k > query.MaxManyLists {
		return q, 0, graph.Invalidf("vertices", "1 to 1000", "has %d vertices", k)
	}
	q.Lists, err = decodeLists(sc, req.GetVertices(), []*pb.ListKind{{Type: req.GetType(), Direction: req.GetDirection()}})
	return q, memberType, fieldMap{"lists[0].type", "type", "lists[0].direction", "direction"}.rename(err)
}
