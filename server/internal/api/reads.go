package api

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

type edgeReader interface {
	// HasEdges sets exists[i] to whether there is an edge from srcs[i] to dsts[i]. If srcs has only
	// one element, that source is used for all destinations.
	HasEdges(ctx context.Context, opts graph.ReadOptions, t graph.EdgeType, srcs, dsts []uint64, exists []bool) (string, error)
	// GetEdge returns graph.ErrNoEdge if the edge does not exist.
	GetEdge(ctx context.Context, opts graph.ReadOptions, t graph.EdgeType, src, dst uint64) (edgelist.Edge, string, error)
	// CountEdges sets counts[i] to the number of edges of lists[i] that are in the time window w.
	CountEdges(ctx context.Context, opts graph.ReadOptions, lists []graph.ListKey, w graph.Window, counts []uint64) (string, error)
	ListEdges(ctx context.Context, opts graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error)
}

// These maps translate the field paths in the backend's validation errors to the field paths of
// read requests.
var (
	readFields     = fieldMap{"token", "consistency.token"}
	edgeReadFields = fieldMap{"token", "consistency.token", "src_ids[0]", "src.id", "dst_ids[0]", "dst.id"}
)

func (s *graphService) HasEdge(ctx context.Context, req *pb.HasEdgeRequest) (*pb.HasEdgeResponse, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return nil, err
	}
	var def *graph.EdgeTypeDef
	var src, dst uint64
	_, err = s.ids.read(ctx, opts, func(sc schemaCodec) (err error) {
		def, src, dst, err = sc.decodeEdgeRead(req)
		return err
	})
	if err != nil {
		return nil, err
	}
	var exists [1]bool
	token, err := s.backend.HasEdges(ctx, opts, def.ID, []uint64{src}, []uint64{dst}, exists[:])
	if err != nil {
		return nil, edgeReadFields.rename(err)
	}
	return &pb.HasEdgeResponse{Exists: exists[0], Token: token}, nil
}

func (s *graphService) HasEdges(ctx context.Context, req *pb.HasEdgesRequest) (*pb.HasEdgesResponse, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return nil, err
	}
	var def *graph.EdgeTypeDef
	var srcs, dsts []uint64
	_, err = s.ids.read(ctx, opts, func(sc schemaCodec) (err error) {
		def, srcs, dsts, err = sc.decodeHasEdges(req)
		return err
	})
	if err != nil {
		return nil, err
	}
	exists := make([]bool, len(dsts))
	token, err := s.backend.HasEdges(ctx, opts, def.ID, srcs, dsts, exists)
	if err != nil {
		return nil, readFields.rename(err)
	}
	return &pb.HasEdgesResponse{Exists: exists, Token: token}, nil
}

func (sc schemaCodec) decodeHasEdges(req *pb.HasEdgesRequest) (def *graph.EdgeTypeDef, srcs, dsts []uint64, err error) {
	def, dir, err := sc.decodeHasEdgesType(req)
	if err != nil {
		return nil, nil, nil, err
	}
	srcType, dstType := listTypes(def, dir)
	n := max(len(req.GetDstIds()), len(req.GetPackedDstIds()))
	if n == 0 || n > graph.MaxBatch {
		return nil, nil, nil, batchSizeError("dst_ids", n)
	}
	if k := max(len(req.GetSrcIds()), len(req.GetPackedSrcIds())); k != 1 && k != n {
		return nil, nil, nil, graph.Invalidf("src_ids", "one ID, or as many as dst_ids", "the list has %d IDs", k)
	}
	if srcs, err = sc.decodeIDs("src_ids", srcType, req.GetSrcIds(), req.GetPackedSrcIds()); err != nil {
		return nil, nil, nil, err
	}
	dsts, err = sc.decodeIDs("dst_ids", dstType, req.GetDstIds(), req.GetPackedDstIds())
	if err == nil && dir == graph.In {
		srcs, dsts = reverseEdges(srcs, dsts)
	}
	return def, srcs, dsts, err
}

func (s *graphService) GetEdge(ctx context.Context, req *pb.GetEdgeRequest) (*pb.GetEdgeResponse, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return nil, err
	}
	var def *graph.EdgeTypeDef
	var src, dst uint64
	_, err = s.ids.read(ctx, opts, func(sc schemaCodec) (err error) {
		def, src, dst, err = sc.decodeEdgeRead(req)
		return err
	})
	if err != nil {
		return nil, err
	}
	e, token, err := s.backend.GetEdge(ctx, opts, def.ID, src, dst)
	if err != nil {
		return nil, edgeReadFields.rename(err)
	}
	props, err := graph.DecodeProps(e.Props)
	if err != nil {
		return nil, err
	}
	edge := &pb.Edge{Src: req.GetSrc(), Type: def.Name, Dst: req.GetDst(), Time: e.Time, Properties: props}
	if req.GetType() != def.Name { // The request used the inverse name.
		edge.Src, edge.Dst = edge.Dst, edge.Src
	}
	return &pb.GetEdgeResponse{Edge: edge, Token: token}, nil
}

func (s *graphService) CountEdges(ctx context.Context, req *pb.CountEdgesRequest) (*pb.CountEdgesResponse, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return nil, err
	}
	var list edgeList
	_, err = s.ids.read(ctx, opts, func(sc schemaCodec) (err error) {
		list, err = decodeList(sc, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	window, err := decodeWindow(req.GetWindow())
	if err != nil {
		return nil, err
	}
	var batch countBatch
	batch.add(&list)
	counts, token, err := s.countLists(ctx, opts, window, batch)
	if err != nil {
		return nil, err
	}
	return &pb.CountEdgesResponse{Count: counts[0], Token: token}, nil
}

// listRequest is a request that identifies one edge list.
type listRequest interface {
	GetVertex() *pb.Vertex
	listKindRequest
}

func decodeList(sc schemaCodec, req listRequest) (edgeList, error) {
	kind, err := sc.decodeListKind(req)
	if err != nil {
		return edgeList{}, err
	}
	v, err := sc.decodeVertex("vertex", req.GetVertex())
	if err != nil {
		return edgeList{}, err
	}
	return sc.selectList(v, kind)
}

func (s *graphService) CountEdgesBatch(ctx context.Context, req *pb.CountEdgesBatchRequest) (*pb.CountEdgesBatchResponse, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return nil, err
	}
	var batch countBatch
	_, err = s.ids.read(ctx, opts, func(sc schemaCodec) error {
		n := min(req.GetVertices().Len()*len(req.GetLists()), graph.MaxBatch)
		batch = countBatch{make([]graph.ListKey, 0, n), make([]int, 0, n)}
		return decodeLists(sc, req.GetVertices(), req.GetLists(), batch.add)
	})
	if err != nil {
		return nil, err
	}
	window, err := decodeWindow(req.GetWindow())
	if err != nil {
		return nil, err
	}
	counts, token, err := s.countLists(ctx, opts, window, batch)
	if err != nil {
		return nil, err
	}
	return &pb.CountEdgesBatchResponse{Counts: counts, Token: token}, nil
}

// decodeLists calls add with the edge list of each combination of a vertex and a kind (edge type and
// direction). The lists are grouped by vertex. add must not keep its argument.
func decodeLists(sc schemaCodec, batch *pb.VertexBatch, kinds []*pb.ListKind, add func(*edgeList)) error {
	decoded, err := decodeKinds(sc, batch.Len(), kinds)
	if err != nil {
		return err
	}
	vertices, err := sc.decodeVertices(batch)
	if err != nil {
		return err
	}
	lists := make([]edgeList, len(kinds))
	for i, v := range vertices {
		for j := range lists {
			// Consecutive vertices of one type have the same lists, except for the ID.
			if lists[j].Vertex.Type != v.Type {
				if lists[j], err = sc.selectList(v, decoded[j]); err != nil {
					return fieldMap{"vertex.type", elementPath("vertices.types", i)}.rename(err)
				}
			}
			lists[j].Vertex = v
			add(&lists[j])
		}
	}
	return nil
}

// decodeKinds returns the edge type and direction of each element of kinds. It also checks the batch size.
func decodeKinds(sc schemaCodec, vertices int, kinds []*pb.ListKind) ([]listKind, error) {
	if len(kinds) == 0 || len(kinds) > graph.MaxBatch {
		return nil, batchSizeError("lists", len(kinds))
	}
	if vertices == 0 || vertices*len(kinds) > graph.MaxBatch {
		return nil, graph.Invalidf("vertices", fmt.Sprintf("1 to %d vertices x lists", graph.MaxBatch),
			"the batch size of %d vertices x %d lists is out of range", vertices, len(kinds))
	}
	decoded := make([]listKind, len(kinds))
	for j, k := range kinds {
		var err error
		if decoded[j], err = sc.decodeListKind(k); err != nil {
			return nil, prefixField(elementPath("lists", j), err)
		}
	}
	return decoded, nil
}

func (s *graphService) ListEdges(ctx context.Context, req *pb.ListEdgesRequest) (*pb.ListEdgesResponse, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return nil, err
	}
	var list edgeList
	sc, err := s.ids.read(ctx, pageConsistency(opts, req.GetPageToken()), func(sc schemaCodec) (err error) {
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
	size, err := pageSize(req.GetPageSize(), sc.edgeOverhead(list.variants...))
	if err != nil {
		return nil, err
	}
	window, err := decodeWindow(req.GetWindow())
	if err != nil {
		return nil, err
	}
	page, err := s.backend.ListEdges(ctx, opts, graph.ListQuery{
		List: list.ListKey, PeerTypes: list.mergedTypes(), Order: order, PageSize: size, PageToken: req.GetPageToken(),
		Skip: req.GetSkip(), Window: window,
	})
	if err != nil {
		return nil, readFields.rename(err)
	}
	resp := &pb.ListEdgesResponse{NextPageToken: page.Next, Token: page.Token}
	if len(page.Edges) == 0 {
		return resp, nil
	}
	if req.GetAllowPacked() {
		if resp.Packed = sc.packPage(list.variants[0], list.Dir, &page); resp.Packed != nil {
			return resp, nil
		}
	}
	enc := s.ids.encoder(sc, len(page.Edges))
	resp.Edges, err = enc.encodePage(req.GetVertex(), list.variants[0], list.Dir, page)
	if err != nil {
		return nil, err
	}
	return resp, enc.flush(ctx)
}

// packPage converts a page to the packed form. It returns nil if that form cannot represent the page.
func (sc schemaCodec) packPage(def *graph.EdgeTypeDef, dir graph.Direction, page *graph.ListPage) *pb.PackedEdges {
	peerType := def.PeerType(dir)
	if len(page.PeerTypes) > 0 {
		peerType = page.PeerTypes[0]
	}
	if sc.StringIDs(peerType) ||
		slices.ContainsFunc(page.PeerTypes, func(t graph.VertexType) bool { return t != peerType }) ||
		slices.ContainsFunc(page.Edges, func(e edgelist.Edge) bool { return len(e.Props) > 0 }) {
		return nil
	}
	packed := &pb.PackedEdges{
		Type: def.Name, Incoming: dir == graph.In, PeerType: sc.VertexTypeName(peerType),
		PeerIds: make([]uint64, len(page.Edges)), Times: make([]int64, len(page.Edges)),
	}
	for i := range page.Edges {
		packed.PeerIds[i], packed.Times[i] = page.Edges[i].Peer, page.Edges[i].Time
	}
	return packed
}

// maxPageOverhead is how many bytes a page of edges may use for everything except edge properties.
// It is what remains of a 4 MiB gRPC message after reserving space for the properties. They can
// take up to three times their stored size, because protobuf encodes each property as a map entry.
const maxPageOverhead = 4<<20 - 3*graph.MaxPageBytes - 64<<10

// pageSize validates the requested number of edges per page, and reduces it if the response might
// not fit in a gRPC message. overhead is the maximum encoded size of one edge without properties.
func pageSize(requested int32, overhead int) (int, error) {
	if requested == 0 {
		requested = graph.DefaultPageSize
	}
	if requested < 0 || requested > graph.MaxPageSize {
		return 0, graph.Invalidf("page_size", fmt.Sprintf("0 to %d", graph.MaxPageSize), "%d is out of range", requested)
	}
	return min(int(requested), maxPageOverhead/overhead), nil
}

// edgeOverhead returns the maximum encoded size of an edge without properties.
func (sc schemaCodec) edgeOverhead(variants ...*graph.EdgeTypeDef) int {
	def, dst := variants[0], 0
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
	peerType := def.PeerType(dir)
	edges := make([]*pb.Edge, len(page.Edges))
	messages := make([]pb.Edge, len(page.Edges))
	peers := make([]pb.Vertex, len(page.Edges))
	for i, e := range page.Edges {
		if len(page.PeerTypes) > 0 {
			peerType = page.PeerTypes[i]
		}
		props, err := graph.DecodeProps(e.Props)
		if err != nil {
			return nil, err
		}
		enc.setVertex(&peers[i], graph.Vertex{Type: peerType, ID: e.Peer})
		m := &messages[i]
		m.Src, m.Dst = owner, &peers[i]
		if dir == graph.In {
			m.Src, m.Dst = m.Dst, m.Src
		}
		m.Type, m.Time, m.Properties = def.Name, e.Time, props
		edges[i] = m
	}
	return edges, nil
}
