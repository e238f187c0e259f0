package peer

import (
	"context"
	"errors"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// MergeLists implements router.Service.
func (c *Client) MergeLists(
	ctx context.Context, ro graph.ReadOptions, q graph.MergeQuery,
) (graph.MergedEdges, *graph.Token, error) {
	req := &peerv1.MergeListsRequest{
		Kinds:       mapSlice(q.Kinds, mergeKindToProto),
		VertexTypes: mapSlice(q.Vertices, func(v graph.Vertex) uint32 { return uint32(v.Type) }),
		VertexIds:   mapSlice(q.Vertices, func(v graph.Vertex) uint64 { return v.ID }),
		Order:       uint32(q.Order),
		Window:      windowToProto(q.Window),
		Label:       q.Label,
		OmitProps:   q.OmitProps,
		Limit:       uint32(q.Limit),
	}
	if q.From != nil {
		req.From = mergedEdgeToProto(*q.From)
	}

	res, err := c.read(ctx, ro, &peerv1.Request{Body: &peerv1.Request_MergeLists{MergeLists: req}})
	if err != nil {
		return graph.MergedEdges{}, nil, err
	}

	body := res.GetMergeLists()
	if body.GetMore() && len(body.GetEdges()) == 0 {
		return graph.MergedEdges{}, nil, c.errMalformed(errors.New("an unfinished merge has no edges"))
	}
	token, err := c.token(res.GetToken())
	return graph.MergedEdges{Edges: mapSlice(body.GetEdges(), mergedEdgeFromProto), More: body.GetMore()}, token, err
}

func serveMergeLists(
	ctx context.Context, local Local, ro graph.ReadOptions, req *peerv1.MergeListsRequest,
) (*peerv1.Response, error) {
	types, ids := req.GetVertexTypes(), req.GetVertexIds()
	if len(types) != len(ids) {
		return nil, graph.Invalidf("vertex_types", "one type for each ID", "has %d for %d IDs", len(types), len(ids))
	}

	q := graph.MergeQuery{
		Kinds:     mapSlice(req.GetKinds(), mergeKindFromProto),
		Vertices:  make([]graph.Vertex, len(ids)),
		Order:     graph.Order(req.GetOrder()),
		Window:    windowFromProto(req.GetWindow()),
		Label:     req.GetLabel(),
		OmitProps: req.GetOmitProps(),
		Limit:     int(req.GetLimit()),
	}
	for i, id := range ids {
		q.Vertices[i] = graph.Vertex{Type: graph.VertexType(types[i]), ID: id}
	}
	if from := req.GetFrom(); from != nil {
		q.From = new(mergedEdgeFromProto(from))
	}

	merged, token, err := local.MergeLists(ctx, ro, q)
	body := &peerv1.MergeListsResponse{Edges: mapSlice(merged.Edges, mergedEdgeToProto), More: merged.More}
	return &peerv1.Response{Token: token.Encode(), MergeLists: body}, err
}

func mergeKindToProto(k graph.MergeKind) *peerv1.MergeKind {
	return &peerv1.MergeKind{VertexType: uint32(k.Vertex), Type: uint32(k.Type), Direction: uint32(k.Dir)}
}

func mergeKindFromProto(k *peerv1.MergeKind) graph.MergeKind {
	return graph.MergeKind{
		Vertex: graph.VertexType(k.GetVertexType()),
		Type:   graph.EdgeType(k.GetType()),
		Dir:    graph.Direction(k.GetDirection()),
	}
}

func mergedEdgeToProto(e graph.MergedEdge) *peerv1.MergedEdge {
	return &peerv1.MergedEdge{List: listKeyToProto(e.List), Edge: edgeToProto(e.Edge)}
}

func mergedEdgeFromProto(e *peerv1.MergedEdge) graph.MergedEdge {
	return graph.MergedEdge{List: listKeyFromProto(e.GetList()), Edge: edgeFromProto(e.GetEdge())}
}
