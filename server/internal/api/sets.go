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

// setPage holds one page of a set operation's result, along with the page's vertices as API messages.
type setPage struct {
	query.SetPage
	members []*pb.SetMember
}

// combine runs a set operation.
func (s *graphService) combine(ctx context.Context, op query.SetOp, req setRequest) (setPage, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return setPage{}, err
	}
	q := query.SetQuery{Op: op, PageSize: int(req.GetPageSize()), PageToken: req.GetPageToken(), MaxEdges: int(req.GetMaxEdges())}
	sc, err := s.ids.read(ctx, pageConsistency(opts, req.GetPageToken()), func(sc schemaCodec) (err error) {
		if q.A, err = sc.decodeSetSide("a", req.GetA()); err != nil {
			return err
		}
		q.B, err = sc.decodeSetSide("b", req.GetB())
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
	return setPage{page, enc.encodeMembers(page.Members)}, enc.flush(ctx)
}

// decodeSetSide returns an operand of a set operation.
func (sc schemaCodec) decodeSetSide(field string, l *pb.EdgeList) (query.SetSide, error) {
	list, err := decodeList(sc, l)
	if err != nil {
		return query.SetSide{}, prefixField(field, err)
	}
	window, err := decodeWindow(l.GetWindow())
	if err != nil {
		return query.SetSide{}, prefixField(field, err)
	}
	return query.SetSide{List: list.ListKey, PeerType: list.peer, Window: window}, nil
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
	out := make([]*pb.SetMember, len(ms))
	messages, times := make([]pb.SetMember, len(ms)), make([]int64, 0, 2*len(ms))
	for i, x := range ms {
		m := &messages[i]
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
		Members: page.members, OrderedBy: by, NextPageToken: page.Next, Token: page.Token,
	}, nil
}

func (s *graphService) Difference(ctx context.Context, req *pb.DifferenceRequest) (*pb.DifferenceResponse, error) {
	page, err := s.combine(ctx, query.Difference, req)
	if err != nil {
		return nil, err
	}
	return &pb.DifferenceResponse{
		Members: page.members, NextPageToken: page.Next, Token: page.Token,
	}, nil
}

func (s *graphService) Union(ctx context.Context, req *pb.UnionRequest) (*pb.UnionResponse, error) {
	page, err := s.combine(ctx, query.Union, req)
	if err != nil {
		return nil, err
	}
	return &pb.UnionResponse{
		Members: page.members, NextPageToken: page.Next, Token: page.Token,
	}, nil
}

func (s *graphService) IntersectMany(ctx context.Context, req *pb.IntersectManyRequest) (*pb.IntersectManyResponse, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return nil, err
	}
	var q query.ManyQuery
	sc, err := s.ids.read(ctx, opts, func(sc schemaCodec) (err error) {
		q, err = sc.decodeIntersectMany(req)
		return err
	})
	if err != nil {
		return nil, err
	}
	results, token, err := s.backend.IntersectMany(ctx, opts, q)
	if err != nil {
		return nil, fieldMap{"token", "consistency.token", "b", "vertices"}.rename(err)
	}
	resp := &pb.IntersectManyResponse{Token: token}
	enc := s.ids.encoder(sc, len(results))
	for _, r := range results {
		n := sc.fittingMembers(r.Members, maxMemberBytes/len(results))
		resp.Results = append(resp.Results, &pb.IntersectManyResult{Members: enc.encodeMembers(r.Members[:n]), More: r.More || n < len(r.Members)})
	}
	return resp, enc.flush(ctx)
}

func (sc schemaCodec) decodeIntersectMany(req *pb.IntersectManyRequest) (q query.ManyQuery, err error) {
	q = query.ManyQuery{Limit: int(req.GetLimit()), MaxEdges: int(req.GetMaxEdges())}
	if q.Window, err = decodeWindow(req.GetWindow()); err != nil {
		return q, err
	}
	if q.A, err = sc.decodeSetSide("a", req.GetA()); err != nil {
		return q, err
	}
	if k := len(req.GetVertices()); k == 0 || k > query.MaxManyLists {
		return q, graph.Invalidf("vertices", "1 to 1000", "the request has %d vertices", k)
	}
	lists, err := decodeLists(sc, req.GetVertices(), []*pb.ListKind{{Type: req.GetType(), Direction: req.GetDirection()}})
	for i := range lists {
		q.Lists = append(q.Lists, lists[i].ListKey)
	}
	return q, fieldMap{"lists[0].type", "type", "lists[0].direction", "direction"}.rename(err)
}
