package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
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

	neighborType, packable := session.sc.packedType(list.variants[0], list.Dir, &page)
	if req.GetAllowPacked() && packable {
		resp.Packed = &pb.PackedEdges{
			Type:         list.variants[0].Name,
			Incoming:     list.Dir == graph.In,
			NeighborType: session.sc.VertexTypeName(neighborType),
		}
		if err := packEdges(resp.Packed, page.Edges); err != nil {
			return nil, err
		}
		return resp, nil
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

// packedType returns the vertex type of a page's neighbors, and whether the packed form can represent them.
func (sc schemaCodec) packedType(
	def *graph.EdgeTypeDef, dir graph.Direction, page *graph.ListPage,
) (_ graph.VertexType, packable bool) {
	first := def.NeighborType(dir)
	if len(page.NeighborTypes) > 0 {
		first = page.NeighborTypes[0]
	}

	mixed := slices.ContainsFunc(page.NeighborTypes, func(t graph.VertexType) bool { return t != first })
	return first, !mixed && !sc.StringIDs(first)
}

// packEdges sets the lists of p.
func packEdges(p *pb.PackedEdges, edges []edgelist.Edge) error {
	p.NeighborIds = make([]uint64, len(edges))
	p.Times = make([]int64, len(edges))
	propBytes := 0
	for i := range edges {
		p.NeighborIds[i] = edges[i].Neighbor
		p.Times[i] = edges[i].Time
		propBytes += len(edges[i].Props)
	}
	if propBytes == 0 {
		return nil
	}

	p.Text = make([]byte, 0, propBytes)
	p.TextLengths = make([]uint32, 0, 2*len(edges))
	for i := range edges {
		if err := packAttributes(p, i, edges[i].Props); err != nil {
			return err
		}
	}
	return nil
}

// packAttributes adds the attributes of edge i to p, which has those of the earlier edges.
func packAttributes(p *pb.PackedEdges, i int, props []byte) error {
	addText := func(text []byte) {
		p.Text = append(p.Text, text...)
		p.TextLengths = append(p.TextLengths, uint32(len(text)))
	}

	var labels, properties uint32
	expireAt, data, err := edgelist.VisitAttributes(props, func(label []byte) {
		addText(label)
		labels++
	})
	if err != nil {
		return kv.Corruptionf("%w", err)
	}

	err = graph.VisitProps(data, func(name, value []byte) {
		addText(name)
		addText(value)
		properties++
	})
	if err != nil {
		return err
	}

	setSparse(&p.ExpireAt, len(p.Times), i, expireAt)
	setSparse(&p.LabelCounts, len(p.Times), i, labels)
	setSparse(&p.PropertyCounts, len(p.Times), i, properties)
	return nil
}

// setSparse sets element i of a list that has n elements, or none while all of them are zero.
func setSparse[T int64 | uint32](list *[]T, n, i int, value T) {
	if value == 0 {
		return
	}
	if *list == nil {
		*list = make([]T, n)
	}
	(*list)[i] = value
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
