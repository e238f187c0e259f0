package api

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/query"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

type viaReader interface {
	ListVia(ctx context.Context, opts graph.ReadOptions, q query.ViaQuery) (query.ViaPage, error)
}

// listEdgesVia serves a ListEdges request that has the field via.
func (s *graphService) listEdgesVia(ctx context.Context, req *pb.ListEdgesRequest) (*pb.ListEdgesResponse, error) {
	if err := s.requireListOptions("via"); err != nil {
		return nil, err
	}
	if err := checkViaRequest(req); err != nil {
		return nil, err
	}

	var q query.ViaQuery
	session, err := s.sessions.read(ctx, req, func(sc schemaCodec) (err error) {
		q, err = sc.decodeViaQuery(req)
		return err
	})
	if err != nil {
		return nil, err
	}

	page, err := s.backend.ListVia(ctx, session.ReadOptions, q)
	if err != nil {
		for i := range q.Types {
			err = fieldMap{elementPath("types", i), mergedTypeField(i)}.rename(err)
		}
		return nil, readFields.rename(err)
	}

	resp := &pb.ListEdgesResponse{
		NextPageToken:   page.Next,
		Token:           session.extend(ctx, page.Token),
		ViaLimitReached: page.LimitReached,
	}
	enc := s.ids.encoder(session.sc, 2*len(page.Edges))
	if resp.Edges, err = enc.encodeMerged(page.Edges, req.GetDirection()); err != nil {
		return nil, err
	}
	return resp, enc.flush(ctx)
}

// checkViaRequest makes the checks that need no schema.
func checkViaRequest(req *pb.ListEdgesRequest) error {
	switch extra := len(req.GetVia().GetExtraTypes()); {
	case req.GetSkip() != 0:
		return graph.Invalidf("skip", "0 if via is set", "merged lists cannot be skipped; use page_token or a window")
	case req.GetIncludeHidden():
		return graph.Invalidf("include_hidden", "include_hidden or via, but not both",
			"merged lists have only visible edges; list the hidden edges of one vertex at a time")
	case extra >= query.MaxViaTypes:
		return graph.Invalidf("via.extra_types", fmt.Sprintf("at most %d", query.MaxViaTypes-1), "got %d types", extra)
	}
	return nil
}

// mergedTypeField returns the request field that names element i of ViaQuery.Types.
func mergedTypeField(i int) string {
	if i == 0 {
		return "type"
	}
	return elementPath("via.extra_types", i-1)
}

func (sc schemaCodec) decodeViaQuery(req *pb.ListEdgesRequest) (q query.ViaQuery, err error) {
	q = query.ViaQuery{Label: req.GetLabel(), OmitProps: req.GetOmitDetails(), PageToken: req.GetPageToken()}
	if q.Via, err = sc.decodeVia(req.GetVertex(), req.GetVia()); err != nil {
		return q, err
	}
	if q.Order, err = decodeOrder(req.GetOrder()); err != nil {
		return q, err
	}
	if q.Window, err = decodeWindow(req.GetWindow()); err != nil {
		return q, err
	}

	overhead := 0
	kind := &pb.ListKind{Direction: req.GetDirection(), NeighborType: req.GetNeighborType(), Label: req.GetLabel()}
	for i, name := range append([]string{req.GetType()}, req.GetVia().GetExtraTypes()...) {
		kind.Type = name
		k, err := sc.decodeListKind(kind)
		if err != nil {
			return q, fieldMap{"type", mergedTypeField(i)}.rename(err)
		}
		if k.label != "" {
			if err := checkLabelWindow(k.def, q.Window); err != nil {
				return q, err
			}
		}

		q.Types = append(q.Types, query.DirectedType{Type: lowestID(k.def.Variants()), Dir: k.dir})
		q.NeighborType = k.neighbor
		overhead = max(overhead, sc.edgeOverhead(k.def.Variants()...))
	}

	q.PageSize, err = pageSize(req.GetPageSize(), overhead)
	return q, err
}

func (sc schemaCodec) decodeVia(vertex *pb.Vertex, via *pb.Via) (query.Via, error) {
	kind, err := sc.decodeListKind(via)
	if err != nil {
		return query.Via{}, graph.PrefixField("via", err)
	}
	v, err := sc.decodeVertex("vertex", vertex)
	if err != nil {
		return query.Via{}, err
	}
	list, err := sc.selectList(v, kind)
	if err != nil {
		return query.Via{}, fieldMap{"neighbor_type", "via.neighbor_type"}.rename(err)
	}

	limit := int(via.GetLimit())
	return query.Via{List: list.ListKey, NeighborType: kind.neighbor, Label: kind.label, Limit: limit}, nil
}

// encodeMerged converts the edges of merged lists to API messages. As in a single list, the requested direction
// decides which way a symmetric edge points.
func (enc *encoder) encodeMerged(merged []graph.MergedEdge, requested pb.Direction) ([]*pb.Edge, error) {
	edges := newMessages[pb.Edge](len(merged))
	vertices := make([]pb.Vertex, 2*len(merged))
	for i, e := range merged {
		def, ok := enc.EdgeTypeByID(e.List.Type)
		if !ok {
			return nil, fmt.Errorf("the edge type gained a destination type during the read: %w", graph.ErrNotFresh)
		}

		m := edges[i]
		m.Src = enc.setVertex(&vertices[2*i], e.List.Vertex)
		m.Dst = enc.setVertex(&vertices[2*i+1], graph.Vertex{Type: def.NeighborType(e.List.Dir), ID: e.Edge.Neighbor})
		isReversed := def.Symmetric && requested == pb.Direction_IN
		if e.List.Dir == graph.In || isReversed {
			m.Src, m.Dst = m.Dst, m.Src
		}

		m.Type = def.Name
		m.Time = e.Edge.Time
		if err := setAttributes(m, e.Edge.Props); err != nil {
			return nil, err
		}
	}
	return edges, nil
}
