package api

import (
	"slices"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// decodeDirectedType resolves the edge type name of a read. An inverse name reverses the direction.
func (sc schemaCodec) decodeDirectedType(field, name string, dir graph.Direction) (*graph.EdgeTypeDef, graph.Direction, error) {
	if def, ok := sc.EdgeTypeByInverse(name); ok {
		return def, graph.In - dir, nil
	}
	def, err := sc.decodeEdgeType(field, name)
	return def, dir, err
}

// edgeRequest is a request that reads one edge.
type edgeRequest interface {
	GetSrc() *pb.Vertex
	GetType() string
	GetDst() *pb.Vertex
}

// decodeEdgeRead is like decodeEndpoints, but swaps the endpoints if the type is an inverse name.
func (sc schemaCodec) decodeEdgeRead(req edgeRequest) (def *graph.EdgeTypeDef, src, dst uint64, err error) {
	forward, ok := sc.EdgeTypeByInverse(req.GetType())
	if !ok {
		return sc.decodeEndpoints("", req.GetType(), req.GetSrc(), req.GetDst())
	}
	def, src, dst, err = sc.decodeEndpoints("", forward.Name, req.GetDst(), req.GetSrc())
	return def, src, dst, fieldMap{"src", "dst", "dst", "src"}.rename(err)
}

// decodeHasEdgesType returns the variant that a request reads, and the direction from its src_ids.
func (sc schemaCodec) decodeHasEdgesType(req *pb.HasEdgesRequest) (*graph.EdgeTypeDef, graph.Direction, error) {
	def, dir, err := sc.decodeDirectedType("type", req.GetType(), graph.Out)
	if err != nil {
		return nil, 0, err
	}
	fromField, from, toField, to := "src_type", req.GetSrcType(), "dst_type", req.GetDstType()
	if dir == graph.In {
		fromField, from, toField, to = toField, to, fromField, from
	}
	if want := sc.VertexTypeName(def.From); from != "" && from != want {
		return nil, 0, endpointTypeError(fromField, "source", def, from, want)
	}
	def, err = sc.decodeVariant(toField, def, to)
	return def, dir, err
}

// reverseEdges swaps the endpoints of a batch. srcs holds one source, or one per destination.
func reverseEdges(srcs, dsts []uint64) (newSrcs, newDsts []uint64) {
	return dsts, slices.Repeat(srcs, len(dsts)/len(srcs))
}

// listTypes returns the vertex types of the owner and of the peers of an edge list.
func listTypes(def *graph.EdgeTypeDef, dir graph.Direction) (owner, peer graph.VertexType) {
	if dir == graph.In {
		return def.To, def.From
	}
	return def.From, def.To
}
