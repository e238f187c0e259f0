package api

import (
	"slices"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// decodeVariant returns the variant of edge type def whose destination vertex type is dstType. An
// edge type has one variant for each destination type that it allows. If dstType is empty,
// decodeVariant returns the first variant in the schema.
func (sc schemaCodec) decodeVariant(field string, def *graph.EdgeTypeDef, dstType string) (*graph.EdgeTypeDef, error) {
	if dstType == "" {
		return def.Variants()[0], nil
	}
	if t, ok := sc.VertexType(dstType); ok {
		if variant, ok := def.Variant(t); ok {
			return variant, nil
		}
	}
	return nil, endpointTypeError(field, "destination", def, dstType, sc.destinationNames(def))
}

func (sc schemaCodec) destinationNames(def *graph.EdgeTypeDef) string {
	return sc.VertexTypeNames(graph.NeighborTypes(def.Variants(), graph.Out))
}

func endpointTypeError(field, side string, def *graph.EdgeTypeDef, got, allowed string) error {
	if got == "" {
		return graph.Invalidf(field, allowed, "is missing")
	}
	return graph.Invalidf(field, allowed, "edge type %q does not accept %s type %q",
		def.Name, side, rpcerr.Truncate(got, 64))
}

// listKind selects which edges of a vertex to read, by edge type, direction and, optionally, the
// type of the other vertex and a label.
type listKind struct {
	def      *graph.EdgeTypeDef
	dir      graph.Direction
	neighbor graph.VertexType // 0 selects all types
	label    string           // "" selects all edges
}

// listKindRequest is a request message that selects a vertex's edges by type and direction.
type listKindRequest interface {
	GetType() string
	GetDirection() pb.Direction
	GetNeighborType() string
}

func (sc schemaCodec) decodeListKind(req listKindRequest) (k listKind, err error) {
	if k.dir, err = decodeDirection("direction", req.GetDirection()); err != nil {
		return k, err
	}
	if k.def, k.dir, err = sc.decodeDirectedType("type", req.GetType(), k.dir); err != nil {
		return k, err
	}
	if name := req.GetNeighborType(); name != "" {
		if k.neighbor, _ = sc.VertexType(name); k.neighbor == 0 || len(k.def.Select(0, k.dir, k.neighbor)) == 0 {
			allowed := slices.Compact(graph.NeighborTypes(k.def.Variants(), k.dir))
			return k, endpointTypeError("neighbor_type", "neighbor", k.def, name, sc.VertexTypeNames(allowed))
		}
	}
	if r, ok := req.(interface{ GetLabel() string }); ok && r.GetLabel() != "" { // A traversal step lacks the field.
		k.label = r.GetLabel()
		if err := requireLabels("label", k.def); err != nil {
			return k, err
		}
		return k, graph.ValidateLabel("label", k.label)
	}
	return k, nil
}

// edgeList is an edge list as clients see it. In storage, it is divided into one list per
// destination vertex type.
type edgeList struct {
	// Each destination type has its own stored list and edge type ID. ListKey identifies the list
	// with the lowest ID, which stays the same if the schema adds or reorders destination types. The
	// key must be stable because page tokens depend on it.
	graph.ListKey
	neighbor graph.VertexType // see listKind
	label    string
	variants []*graph.EdgeTypeDef
}

// selectList returns the edge list of v that k selects. If vertices of v's type cannot have such
// edges, it returns a validation error for the field vertex.type.
func (sc schemaCodec) selectList(v graph.Vertex, k listKind) (edgeList, error) {
	variants, err := sc.SelectVariants(k.def, v.Type, k.dir, k.neighbor)
	if err != nil {
		return edgeList{}, err
	}
	return edgeList{
		ListKey:  graph.ListKey{Vertex: v, Type: lowestID(variants), Dir: k.dir},
		neighbor: k.neighbor,
		variants: variants,
		label:    k.label,
	}, nil
}

// lowestID returns the ID that stands for all variants. See edgeList.
func lowestID(variants []*graph.EdgeTypeDef) graph.EdgeType {
	id := variants[0].ID
	for _, def := range variants[1:] {
		id = min(id, def.ID)
	}
	return id
}

// addCounts adds the lookups that count the edges of l. There is one for each destination vertex type.
func (l *edgeList) addCounts(b *lookupBatch) {
	b.addList(listLookup{kind: graph.LookupCount, dir: l.Dir, label: l.label}, l.variants, l.Vertex.ID)
}

func sumCounts(results []graph.LookupResult) (sum uint64) {
	for i := range results {
		sum += uint64(results[i].Value)
	}
	return sum
}

// mergedTypes returns the value of graph.ListQuery.NeighborTypes for reading l: the destination vertex types
// whose separately stored lists must be merged. It returns nil only if l can never span several types.
// Having just one type now is not enough, because a schema change could add another during pagination.
func (l *edgeList) mergedTypes() []graph.VertexType {
	if l.Dir == graph.In || l.neighbor != 0 || l.variants[0].Symmetric {
		return nil
	}
	return graph.NeighborTypes(l.variants, l.Dir)
}
