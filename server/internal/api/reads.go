package api

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

type edgeReader interface {
	ListEdges(ctx context.Context, opts graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error)
	FeatureLevel() uint32
}

// readFields translates the field paths in the backend's validation errors to those of read requests.
var readFields = fieldMap{"token", "consistency.token"}

func (s *graphService) HasEdge(ctx context.Context, req *pb.HasEdgeRequest) (_ *pb.HasEdgeResponse, err error) {
	resp := &pb.HasEdgeResponse{}
	resp.Token, err = s.lookups.read(ctx, req, func(sc schemaCodec, b *lookupBatch) error {
		_, err := sc.addEdgeLookup(b, graph.LookupExists, req)
		return err
	}, func(results []graph.LookupResult) error {
		resp.Exists = results[0].Found
		return nil
	})
	return resp, err
}

func (s *graphService) HasEdges(ctx context.Context, req *pb.HasEdgesRequest) (_ *pb.HasEdgesResponse, err error) {
	resp := &pb.HasEdgesResponse{}
	resp.Token, err = s.lookups.read(ctx, req, func(sc schemaCodec, b *lookupBatch) error {
		return sc.decodeHasEdges(b, req)
	}, func(results []graph.LookupResult) error {
		resp.Exists = make([]bool, len(results))
		for i := range results {
			resp.Exists[i] = results[i].Found
			if !results[i].Found || !req.GetIncludeDetails() {
				continue
			}

			details, err := encodeDetails(&results[i])
			if err != nil {
				return err
			}
			resp.Details = append(resp.Details, details)
		}
		return nil
	})
	return resp, err
}

func (sc schemaCodec) decodeHasEdges(b *lookupBatch, req *pb.HasEdgesRequest) error {
	def, dir, err := sc.decodeHasEdgesType(req)
	if err != nil {
		return err
	}

	srcType, dstType := listTypes(def, dir)
	n := max(len(req.GetDstIds()), len(req.GetPackedDstIds()))
	if n > graph.MaxBatch {
		return batchSizeError("dst_ids", n)
	}

	kind := graph.LookupExists
	if req.GetIncludeDetails() {
		kind = graph.LookupEdge
		if n > maxDetailedEdges {
			return graph.Invalidf("dst_ids", fmt.Sprintf("at most %d IDs with include_details", maxDetailedEdges),
				"the list has %d IDs; divide it among several calls", n)
		}
	}
	if k := max(len(req.GetSrcIds()), len(req.GetPackedSrcIds())); k != 1 && k != n {
		return graph.Invalidf("src_ids", "one ID, or as many as dst_ids", "the list has %d IDs", k)
	}

	srcs, err := sc.decodeIDs("src_ids", srcType, req.GetSrcIds(), req.GetPackedSrcIds())
	if err != nil {
		return err
	}
	dsts, err := sc.decodeIDs("dst_ids", dstType, req.GetDstIds(), req.GetPackedDstIds())
	for i, dst := range dsts {
		src := srcs[min(i, len(srcs)-1)]
		if dir == graph.In {
			src, dst = dst, src
		}
		b.addEdge(kind, def, src, dst)
	}
	return err
}

// listTypes returns the type of the vertex that an edge list belongs to, and the type of the vertices at the other end
// of its edges.
func listTypes(def *graph.EdgeTypeDef, dir graph.Direction) (owner, neighbor graph.VertexType) {
	if dir == graph.In {
		return def.To, def.From
	}
	return def.From, def.To
}

// maxDetailedEdges keeps the response of HasEdges below a client's default limit of 4 MiB.
const maxDetailedEdges = 1000

func (s *graphService) GetEdge(ctx context.Context, req *pb.GetEdgeRequest) (_ *pb.GetEdgeResponse, err error) {
	var def *graph.EdgeTypeDef
	edge := &pb.Edge{Src: req.GetSrc(), Dst: req.GetDst()}
	token, err := s.lookups.read(ctx, req, func(sc schemaCodec, b *lookupBatch) (err error) {
		def, err = sc.addEdgeLookup(b, graph.LookupEdge, req)
		return err
	}, func(results []graph.LookupResult) error {
		if !results[0].Found {
			return graph.ErrNoEdge
		}
		if req.GetType() != def.Name { // The request used the inverse name.
			edge.Src, edge.Dst = edge.Dst, edge.Src
		}
		edge.Type = def.Name
		edge.Time = results[0].Time
		return setAttributes(edge, results[0].Props)
	})
	return &pb.GetEdgeResponse{Edge: edge, Token: token}, err
}

func (s *graphService) CountEdges(
	ctx context.Context, req *pb.CountEdgesRequest,
) (_ *pb.CountEdgesResponse, err error) {
	if req.GetByPeriod() != nil {
		return s.countEdgesByPeriod(ctx, req)
	}

	resp := &pb.CountEdgesResponse{}
	resp.Token, err = s.lookups.read(ctx, req, func(sc schemaCodec, b *lookupBatch) error {
		list, err := decodeList(sc, req)
		if err != nil {
			return err
		}

		if n := req.GetTopLabels(); n == 0 {
			list.addCounts(b)
		} else { // This lookup also returns the count, so both come from one snapshot.
			if err := checkTopLimit("top_labels", n, maxTopLabels); err != nil {
				return err
			}
			if err := checkTopLabels("top_labels", list.variants[0], list.label); err != nil {
				return err
			}
			l := listLookup{kind: graph.LookupTopLabels, dir: list.Dir, limit: uint8(n)}
			b.addList(l, list.variants, list.Vertex.ID)
		}

		return b.setWindow(sc, req.GetWindow())
	}, func(results []graph.LookupResult) error {
		resp.Count = sumCounts(results)
		if req.GetTopLabels() == 0 {
			return nil
		}
		resp.Labels = &pb.LabelCounts{}
		return setLabelCounts(resp.Labels, &results[0])
	})
	return resp, err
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

func (s *graphService) BatchCountEdges(
	ctx context.Context, req *pb.BatchCountEdgesRequest,
) (_ *pb.BatchCountEdgesResponse, err error) {
	resp := &pb.BatchCountEdgesResponse{}
	resp.Token, err = s.lookups.read(ctx, req, func(sc schemaCodec, b *lookupBatch) error {
		// Until the results arrive, each count holds the number of lookups whose results it sums.
		resp.Counts = make([]uint64, 0, min(req.GetVertices().Len()*len(req.GetLists()), graph.MaxBatch))
		err := decodeLists(sc, req.GetVertices(), req.GetLists(), func(l *edgeList) {
			l.addCounts(b)
			resp.Counts = append(resp.Counts, uint64(len(l.variants)))
		})
		if err != nil {
			return err
		}
		return b.setWindow(sc, req.GetWindow())
	}, func(results []graph.LookupResult) error {
		for i, n := range resp.Counts {
			resp.Counts[i], results = sumCounts(results[:n]), results[n:]
		}
		return nil
	})
	return resp, err
}

// decodeLists calls add with the edge list of each combination of a vertex and a kind (edge type and
// direction). The lists are grouped by vertex. add must not keep its argument.
func decodeLists(sc schemaCodec, batch *pb.VertexBatch, kinds []*pb.ListKind, add func(*edgeList)) error {
	decoded, err := decodeKinds(sc, batch.Len(), kinds)
	if err != nil {
		return err
	}
	vertices, err := sc.decodeVertices(nil, batch)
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
		return nil, graph.Invalidf("lists", fmt.Sprintf("1 to %d", graph.MaxBatch), "got %d lists", len(kinds))
	}
	if vertices*len(kinds) > graph.MaxBatch {
		return nil, graph.Invalidf("vertices", fmt.Sprintf("at most %d vertices x lists", graph.MaxBatch),
			"the batch size of %d vertices x %d lists is out of range", vertices, len(kinds))
	}
	decoded := make([]listKind, len(kinds))
	for j, k := range kinds {
		var err error
		if decoded[j], err = sc.decodeListKind(k); err != nil {
			return nil, graph.PrefixField(elementPath("lists", j), err)
		}
	}
	return decoded, nil
}
