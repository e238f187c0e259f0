package api

import (
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// decodeDirectedType resolves the edge type name in a read request. An edge type may have an
// inverse name, such as "liked_by" for "like". Given an inverse name, decodeDirectedType returns
// the underlying edge type and graph.In, whatever dir is. People who write "the incoming liked_by
// edges" state the direction twice, and do not mean to reverse it twice.
func (sc schemaCodec) decodeDirectedType(
	field, name string, dir graph.Direction,
) (*graph.EdgeTypeDef, graph.Direction, error) {
	if def, ok := sc.EdgeTypeByInverse(name); ok {
		return def, graph.In, nil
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

// addEdgeLookup adds a lookup of the edge that req names, and returns its type. It also accepts an edge
// type's inverse name, such as "liked_by" for "like". In that case it swaps the source and destination.
func (sc schemaCodec) addEdgeLookup(
	b *lookupBatch, kind graph.LookupKind, req edgeRequest,
) (*graph.EdgeTypeDef, error) {
	name := req.GetType()
	from := req.GetSrc()
	to := req.GetDst()
	var fields fieldMap
	if forward, ok := sc.EdgeTypeByInverse(name); ok {
		name, from, to, fields = forward.Name, to, from, fieldMap{"src", "dst", "dst", "src"}
	}
	def, src, dst, err := sc.decodeEndpoints(name, from, to)
	if err != nil {
		return nil, fields.rename(err)
	}
	b.addEdge(kind, def, src, dst)
	return def, nil
}

// decodeHasEdgesType returns the definition of the edge type that req reads, and the direction of
// the edges as seen from the vertices in src_ids.
func (sc schemaCodec) decodeHasEdgesType(req *pb.HasEdgesRequest) (*graph.EdgeTypeDef, graph.Direction, error) {
	def, dir, err := sc.decodeDirectedType("type", req.GetType(), graph.Out)
	if err != nil {
		return nil, 0, err
	}
	fromField := "src_type"
	from := req.GetSrcType()
	toField := "dst_type"
	to := req.GetDstType()
	if dir == graph.In {
		fromField, from, toField, to = toField, to, fromField, from
	}
	if want := sc.VertexTypeName(def.From); from != "" && from != want {
		return nil, 0, endpointTypeError(fromField, "source", def, from, want)
	}
	def, err = sc.decodeVariant(toField, def, to)
	return def, dir, err
}
