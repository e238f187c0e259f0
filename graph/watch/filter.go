package watch

import (
	"slices"

	"github.com/lianadb/liana/graph"
)

// Filter selects changes. A change must match every field that is not empty.
type Filter struct {
	Kinds       []graph.ChangeKind
	EdgeTypes   []graph.EdgeType   // each matches all of its variants, including those added later
	VertexTypes []graph.VertexType // matches either endpoint of an edge, or a counter's vertex
	Vertex      *graph.Vertex      // matches either endpoint of an edge, or a counter's vertex
	// StringID, if not empty, is matched instead of Vertex.ID. It works even if the vertex has not
	// been assigned an internal integer ID yet.
	StringID string
}

// isVertex reports whether v is the vertex that the filter selects. stringID is v's string ID, or
// "" if it has none.
func (f *Filter) isVertex(v graph.Vertex, stringID string) bool {
	if f.StringID != "" {
		return f.Vertex.Type == v.Type && f.StringID == stringID
	}
	return *f.Vertex == v
}

// Matches reports whether c is a change of a forward edge or counter that passes the filter.
func (f *Filter) Matches(s *graph.Schema, c *graph.Change) bool {
	if c.Kind == graph.SlotsMoved || c.Kind == graph.ListRepaired || c.Withheld || s.ChangeDropped(c) {
		return false
	}
	if len(f.Kinds) > 0 && !slices.Contains(f.Kinds, c.Kind) {
		return false
	}
	if c.Kind == graph.CounterChanged {
		return f.matchesCounter(c)
	}

	def, ok := s.EdgeTypeByID(c.List.Type)
	symmetricInverse := ok && def.Symmetric && c.List.Vertex.ID > c.Edge.Neighbor
	if c.List.Dir == graph.In || symmetricInverse {
		return false
	}
	if len(f.EdgeTypes) > 0 && !slices.Contains(f.EdgeTypes, c.List.Type) &&
		!(ok && slices.ContainsFunc(f.EdgeTypes, def.HasVariant)) {
		return false
	}

	other := graph.Vertex{Type: c.List.Vertex.Type, ID: c.Edge.Neighbor}
	if ok {
		other.Type = def.To
	}
	if len(f.VertexTypes) > 0 && !slices.Contains(f.VertexTypes, c.List.Vertex.Type) &&
		!slices.Contains(f.VertexTypes, other.Type) {
		return false
	}

	return f.Vertex == nil || f.isVertex(c.List.Vertex, c.StringID) || f.isVertex(other, c.NeighborStringID)
}

func (f *Filter) matchesCounter(c *graph.Change) bool {
	if len(f.EdgeTypes) > 0 {
		return false
	}
	if c.Counter.Key != "" { // A free-form counter belongs to no vertex.
		return len(f.VertexTypes) == 0 && f.Vertex == nil
	}
	if len(f.VertexTypes) > 0 && !slices.Contains(f.VertexTypes, c.Counter.Vertex.Type) {
		return false
	}
	return f.Vertex == nil || f.isVertex(c.Counter.Vertex, c.StringID)
}
