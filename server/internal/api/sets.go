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

// combine runs a set operation. It returns a page and the vertex type of its members.
func (s *graphService) combine(
	ctx context.Context, op query.SetOp, req setRequest,
) (page query.SetPage, memberType string, err error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return page, "", err
	}
	sc := s.schema.codec()
	q := query.SetQuery{Op: op, PageSize: int(req.GetPageSize()), PageToken: req.GetPageToken(), MaxEdges: int(req.GetMaxEdges())}
	if q.A, memberType, err = sc.decodeSetSide("a", req.GetA()); err != nil {
		return page, "", err
	}
	if q.B, _, err = sc.decodeSetSide("b", req.GetB()); err != nil {
		return page, "", err
	}
	page, err = s.backend.Combine(ctx, opts, q)
	return page, memberType, readFields.rename(err)
}

// decodeSetSide returns an operand of a set operation and the vertex type of its members.
func (sc schemaCodec) decodeSetSide(field string, l *pb.EdgeList) (query.SetSide, string, error) {
	list, def, err := decodeList(sc, l)
	if err != nil {
		return query.SetSide{}, "", prefixField(field, err)
	}
	return query.SetSide{List: list, Window: decodeWindow(l.GetWindow())}, sc.memberType(def, list.Dir), nil
}

// memberType returns the type of the vertices that a list points to.
func (sc schemaCodec) memberType(def *graph.EdgeTypeDef, dir graph.Direction) string {
	if dir == graph.In {
		return sc.VertexTypeName(def.From)
	}
	return sc.VertexTypeName(def.To)
}

func encodeMembers(ms []query.SetMember) []*pb.SetMember {
	out := make([]*pb.SetMember, len(ms))
	messages, times := make([]pb.SetMember, len(ms)), make([]int64, 0, 2*len(ms))
	for i, x := range ms {
		m := &messages[i]
		m.Id = pb.FormatID(x.ID)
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
	page, memberType, err := s.combine(ctx, query.Intersect, req)
	if err != nil {
		return nil, err
	}
	by := pb.SetSide_A
	if page.ByB {
		by = pb.SetSide_B
	}
	return &pb.IntersectResponse{
		Members: encodeMembers(page.Members), Type: memberType, OrderedBy: by, NextPageToken: page.Next, Token: page.Token,
	}, nil
}

func (s *graphService) Difference(ctx context.Context, req *pb.DifferenceRequest) (*pb.DifferenceResponse, error) {
	page, memberType, err := s.combine(ctx, query.Difference, req)
	if err != nil {
		return nil, err
	}
	return &pb.DifferenceResponse{
		Members: encodeMembers(page.Members), Type: memberType, NextPageToken: page.Next, Token: page.Token,
	}, nil
}

func (s *graphService) Union(ctx context.Context, req *pb.UnionRequest) (*pb.UnionResponse, error) {
	page, memberType, err := s.combine(ctx, query.Union, req)
	if err != nil {
		return nil, err
	}
	return &pb.UnionResponse{
		Members: encodeMembers(page.Members), Type: memberType, NextPageToken: page.Next, Token: page.Token,
	}, nil
}

func (s *graphService) IntersectMany(ctx context.Context, req *pb.IntersectManyRequest) (*pb.IntersectManyResponse, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return nil, err
	}
	sc := s.schema.codec()
	q, memberType, err := sc.decodeIntersectMany(req)
	if err != nil {
		return nil, err
	}
	results, token, err := s.backend.IntersectMany(ctx, opts, q)
	if err != nil {
		return nil, fieldMap{"token", "consistency.token", "b", "vertices"}.rename(err)
	}
	resp := &pb.IntersectManyResponse{Type: memberType, Token: token}
	for _, r := range results {
		resp.Results = append(resp.Results, &pb.IntersectManyResult{Members: encodeMembers(r.Members), More: r.More})
	}
	return resp, nil
}

func (sc schemaCodec) decodeIntersectMany(req *pb.IntersectManyRequest) (q query.ManyQuery, memberType string, err error) {
	q = query.ManyQuery{Window: decodeWindow(req.GetWindow()), Limit: int(req.GetLimit()), MaxEdges: int(req.GetMaxEdges())}
	if q.A, memberType, err = sc.decodeSetSide("a", req.GetA()); err != nil {
		return q, "", err
	}
	if k := len(req.GetVertices()); k == 0 || k > query.MaxManyLists {
		return q, "", graph.Invalidf("vertices", "1 to 1000", "has %d vertices", k)
	}
	q.Lists, err = decodeLists(sc, req.GetVertices(), []*pb.ListKind{{Type: req.GetType(), Direction: req.GetDirection()}})
	return q, memberType, fieldMap{"lists[0].type", "type", "lists[0].direction", "direction"}.rename(err)
}
