package api

import (
	"cmp"
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func (s *graphService) ListEdges(ctx context.Context, req *pb.ListEdgesRequest) (*pb.ListEdgesResponse, error) {
	if req.GetVia() != nil {
		return s.listEdgesVia(ctx, req)
	}
	if req.GetIncludeHidden() {
		if err := s.requireListOptions("include_hidden"); err != nil {
			return nil, err
		}
	}

	var list edgeList
	session, err := s.sessions.read(ctx, req, func(sc schemaCodec) (err error) {
		list, err = decodeList(sc, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	order, err := decodeOrder(req.GetOrder())
	if err != nil {
		return nil, err
	}
	size, err := pageSize(req.GetPageSize(), session.sc.edgeOverhead(list.variants...))
	if err != nil {
		return nil, err
	}
	window, err := decodeWindow(req.GetWindow())
	if err != nil {
		return nil, err
	}
	if list.label != "" {
		if err := checkLabelWindow(list.variants[0], window); err != nil {
			return nil, err
		}
	}

	page, err := s.backend.ListEdges(ctx, session.ReadOptions, graph.ListQuery{
		List:          list.ListKey,
		NeighborTypes: list.mergedTypes(),
		Order:         order,
		PageSize:      size,
		PageToken:     req.GetPageToken(),
		Skip:          req.GetSkip(),
		Window:        window,
		Label:         list.label,
		OmitProps:     req.GetOmitDetails(),
		IncludeHidden: req.GetIncludeHidden(),
	})
	if err != nil {
		return nil, readFields.rename(err)
	}
	resp := &pb.ListEdgesResponse{NextPageToken: page.Next, Token: session.extend(ctx, page.Token)}
	if len(page.Edges) == 0 {
		return resp, nil
	}

	neighborType, packable := session.sc.packedType(ctx, list.variants[0], list.Dir, &page)
	if req.GetAllowPacked() && packable {
		enc := s.ids.encoder(session.sc, 0)
		if resp.Packed, err = enc.packEdges(list.variants[0], list.Dir, neighborType, page.Edges); err != nil {
			return nil, err
		}
		return resp, enc.flush(ctx)
	}

	enc := s.ids.encoder(session.sc, len(page.Edges))
	resp.Edges, err = enc.encodePage(req.GetVertex(), list.variants[0], list.Dir, page)
	if err != nil {
		return nil, err
	}
	return resp, enc.flush(ctx)
}

// requireListOptions refuses a field of ListEdgesRequest as long as some node may not know it.
func (s *graphService) requireListOptions(field string) error {
	level := s.backend.FeatureLevel()
	if level >= graph.ListOptionsLevel {
		return nil
	}
	return graph.Invalidf(field, fmt.Sprintf("a cluster at feature level %d", graph.ListOptionsLevel),
		"the cluster is at feature level %d; upgrade all nodes, and wait for cluster.feature_level_delay", level)
}

// maxPageOverhead is how many bytes a page of edges may use for everything except edge properties.
// It is what remains of a 4 MiB gRPC message after reserving space for the properties. They can
// take up to three times their stored size, because protobuf encodes each property as a map entry.
// Labels and expiry are stored with the properties and grow less, so they need no space of their own.
const maxPageOverhead = 4<<20 - 3*graph.MaxPageBytes - 64<<10

// pageSize validates the requested number of edges per page, and reduces it if the response might
// not fit in a gRPC message. overhead is the maximum encoded size of one edge without properties.
func pageSize(requested int32, overhead int) (int, error) {
	requested = cmp.Or(requested, graph.DefaultPageSize)
	if requested < 0 || requested > graph.MaxPageSize {
		return 0, graph.Invalidf("page_size", fmt.Sprintf("0 to %d", graph.MaxPageSize),
			"%d is out of range", requested)
	}
	return min(int(requested), maxPageOverhead/overhead), nil
}

// edgeOverhead returns the maximum encoded size of an edge without properties.
func (sc schemaCodec) edgeOverhead(variants ...*graph.EdgeTypeDef) int {
	def := variants[0]
	dst := 0
	for _, v := range variants {
		dst = max(dst, sc.maxVertexBytes(v.To))
	}
	// The constants are protobuf overhead. Field tags and length prefixes take 4 bytes for the edge,
	// 2 for each of the three type names, and at most 3 for each of the two vertices and two IDs. The
	// timestamp takes at most 11 bytes.
	return 4 + 3*2 + 4*3 + 11 + len(def.Name) + sc.maxVertexBytes(def.From) + dst
}

// maxVertexBytes returns the maximum length of the type name and ID of a vertex of type t.
func (sc schemaCodec) maxVertexBytes(t graph.VertexType) int {
	return len(sc.VertexTypeName(t)) + sc.maxIDBytes(t)
}

// encodePage converts a page of the owner vertex's edge list to API messages. To save allocations,
// it allocates the messages in bulk, and all edges point to the same owner message.
func (enc *encoder) encodePage(
	owner *pb.Vertex, def *graph.EdgeTypeDef, dir graph.Direction, page graph.ListPage,
) ([]*pb.Edge, error) {
	neighborType := def.NeighborType(dir)
	edges := newMessages[pb.Edge](len(page.Edges))
	neighbors := make([]pb.Vertex, len(page.Edges))
	for i, e := range page.Edges {
		if len(page.NeighborTypes) > 0 {
			neighborType = page.NeighborTypes[i]
		}
		enc.setVertex(&neighbors[i], graph.Vertex{Type: neighborType, ID: e.Neighbor})

		m := edges[i]
		m.Src, m.Dst = owner, &neighbors[i]
		if dir == graph.In {
			m.Src, m.Dst = m.Dst, m.Src
		}
		m.Type = def.Name
		m.Time = e.Time
		if err := setAttributes(m, e.Props); err != nil {
			return nil, err
		}
	}
	return edges, nil
}
