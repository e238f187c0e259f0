package graph

import (
	"fmt"
	"slices"
)

// NeighborType returns the vertex type at the far end of an edge: the source type if dir is In, and the
// destination type otherwise.
func (d *EdgeTypeDef) NeighborType(dir Direction) VertexType {
	if dir == In {
		return d.From
	}
	return d.To
}

// Select returns the definitions of this edge type, one per destination type, that apply to a
// vertex of type owner in direction dir. If neighbor is not 0, it returns only those whose other
// endpoint has vertex type neighbor. The caller must not modify the result.
func (d *EdgeTypeDef) Select(owner VertexType, dir Direction, neighbor VertexType) []*EdgeTypeDef {
	from, to := owner, neighbor
	if dir == In {
		from, to = neighbor, owner
	}
	all := d.Variants()
	if from != 0 && from != d.From {
		return nil
	}
	if to == 0 {
		return all
	}
	for i, v := range all {
		if v.To == to {
			return all[i : i+1 : i+1]
		}
	}
	return nil
}

// HasVariant reports whether id is one of the IDs of this edge type, which has one ID per destination type.
// IDs of dropped destination types also match, so that a filter that uses such an ID keeps working.
func (d *EdgeTypeDef) HasVariant(id EdgeType) bool {
	return slices.ContainsFunc(d.variants, func(v *EdgeTypeDef) bool { return v.ID == id }) ||
		slices.Contains(d.variants[0].droppedVariants, id)
}

// NeighborTypes returns the result of NeighborType(dir) for each element of variants.
func NeighborTypes(variants []*EdgeTypeDef, dir Direction) []VertexType {
	out := make([]VertexType, len(variants))
	for i, v := range variants {
		out[i] = v.NeighborType(dir)
	}
	return out
}

// VariantList returns the key of the list that has the same vertex, edge type name and direction as
// l, but holds edges to or from vertices of type neighbor.
func (s *Schema) VariantList(l ListKey, neighbor VertexType) (ListKey, error) {
	if def, ok := s.EdgeTypeByID(l.Type); ok {
		if variants := def.Select(l.Vertex.Type, l.Dir, neighbor); len(variants) == 1 {
			l.Type = variants[0].ID
			return l, nil
		}
	}
	return l, Invalidf("neighbor_type", "a vertex type that the edge type leads to",
		"edge type %d does not lead to vertex type %s", l.Type, s.VertexTypeName(neighbor))
}

// SelectVariants is like def.Select, but returns an error if nothing matches, because an empty result would
// hide the client's mistake. The error names the request field vertex.type or neighbor_type.
func (s *Schema) SelectVariants(
	def *EdgeTypeDef, owner VertexType, dir Direction, neighbor VertexType,
) ([]*EdgeTypeDef, error) {
	if variants := def.Select(owner, dir, neighbor); len(variants) > 0 {
		return variants, nil
	}

	adjective := "outgoing"
	opposite := In
	if dir == In {
		adjective = "incoming"
		opposite = Out
	}

	if all := def.Select(owner, dir, 0); len(all) > 0 {
		return nil, Invalidf("neighbor_type", s.VertexTypeNames(NeighborTypes(all, dir)),
			"%s %q edges do not lead to vertex type %q", adjective, def.Name, s.VertexTypeName(neighbor))
	}

	err := &InvalidError{
		Field: "vertex.type",
		Limit: s.VertexTypeNames(slices.Compact(NeighborTypes(def.Variants(), opposite))),
		Msg:   fmt.Sprintf("vertex type %q has no %s %q edges", s.VertexTypeName(owner), adjective, def.Name),
	}
	if len(def.Select(owner, opposite, 0)) > 0 {
		err.Msg += "; use the opposite direction"
		if dir == In && def.Inverse != "" { // No direction reverses an inverse name.
			err.Msg += fmt.Sprintf(", and the name %q instead of %q", def.Name, def.Inverse)
		}
		err.Cause = WrongDirection
	}
	return nil, err
}

// VariantLabel returns the name of l's destination vertex type, to distinguish l from the vertex's
// other outgoing lists of the same edge type. It returns "" if l is an incoming list or the edge
// type has only one destination type.
func (s *Schema) VariantLabel(l ListKey) string {
	if def, ok := s.EdgeTypeByID(l.Type); ok && !l.IsInverse() && len(def.Variants()) > 1 {
		return s.VertexTypeName(def.To)
	}
	return ""
}
