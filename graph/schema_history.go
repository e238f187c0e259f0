package graph

import (
	"fmt"
	"slices"
)

// typeKey identifies a vertex type, a metric, or an (edge type, destination type) pair.
type typeKey struct {
	namespace
	ID uint32 `json:"id"`
}

func vertexKey(t VertexType) typeKey           { return typeKey{namespace{Kind: kindVertex}, uint32(t)} }
func edgeKey(t EdgeType) typeKey               { return typeKey{namespace{Kind: kindEdge}, uint32(t)} }
func metricKey(t VertexType, m Metric) typeKey { return typeKey{namespace{kindMetric, t}, uint32(m)} }

// declaration is the ID and name of a vertex type, a metric, or an (edge type, destination type) pair.
type declaration struct {
	typeKey
	Name string     `json:"name"`
	To   VertexType `json:"to,omitempty"` // the destination type of an edge type
}

// retiredName records a declaration that was renamed or dropped. Its ID is never assigned again, so
// the rows, cache entries and log records of a dropped type cannot reappear.
type retiredName struct {
	declaration
	Version uint64 `json:"version"` // the first schema version without the declaration
	Dropped bool   `json:"dropped,omitempty"`
	// Became is the name that the type or metric was renamed to, or "" if it was dropped. If only one
	// destination type of an edge type was dropped, the edge type still exists, and Became is its
	// name as of Version.
	Became string `json:"became,omitempty"`
}

func (s *Schema) declarations() (all []declaration) {
	for _, v := range s.vertices {
		all = append(all, declaration{typeKey: vertexKey(v.ID), Name: v.Name})
		for _, m := range v.Metrics {
			all = append(all, declaration{typeKey: metricKey(v.ID, m.ID), Name: m.Name})
		}
	}
	for _, e := range s.edges {
		all = append(all, declaration{edgeKey(e.ID), e.Name, e.To})
	}
	return all
}

func (s *Schema) names() map[typeKey]string {
	names := map[typeKey]string{}
	for _, d := range s.declarations() {
		names[d.typeKey] = d.Name
	}
	return names
}

// retiredBy returns the declarations of s that are renamed or dropped in the next schema.
func (s *Schema) retiredBy(next *Schema) (retired []retiredName) {
	names := next.names()
	for _, d := range s.declarations() {
		name := names[d.typeKey]
		if name == d.Name {
			continue
		}
		r := retiredName{declaration: d, Version: next.Version, Dropped: name == "", Became: name}
		if d.Kind == kindEdge {
			for _, v := range s.edgeByName[d.Name].variants {
				if kept := next.edgeByID[v.ID]; kept != nil {
					r.Became = kept.Name
				}
			}
		}
		retired = append(retired, r)
	}
	return retired
}

// setRetired records the renamed and dropped declarations. It must be called before other
// goroutines can access s.
func (s *Schema) setRetired(retired []retiredName) {
	s.retired = retired
	s.dropped = map[typeKey]bool{}
	for _, e := range s.edges {
		e.droppedVariants = nil
	}
	for _, r := range retired {
		if r.Dropped && r.Became != "" {
			if e := s.edgeByName[s.currentEdgeName(r.Became, r.Version)]; e != nil {
				e.droppedVariants = append(e.droppedVariants, EdgeType(r.ID))
			}
		}
		if r.Dropped {
			s.dropped[r.typeKey] = true
		}
	}
}

func (s *Schema) hasDrops() bool { return s != nil && len(s.dropped) > 0 }

// VertexTypeDropped reports whether t was dropped from the schema. It returns false if s is nil, or
// if t is unknown because a later schema version added it.
func (s *Schema) VertexTypeDropped(t VertexType) bool { return s.hasDrops() && s.dropped[vertexKey(t)] }

// EdgeTypeDropped is like VertexTypeDropped, but for an edge type ID.
func (s *Schema) EdgeTypeDropped(t EdgeType) bool { return s.hasDrops() && s.dropped[edgeKey(t)] }

// MetricDropped reports whether metric m of vertex type t was dropped from the schema. See
// VertexTypeDropped.
func (s *Schema) MetricDropped(t VertexType, m Metric) bool {
	return s.hasDrops() && s.dropped[metricKey(t, m)]
}

// ChangeDropped reports whether c refers to an edge type or metric that was dropped from the schema.
func (s *Schema) ChangeDropped(c *Change) bool {
	if c.Kind == CounterChanged {
		return s.MetricDropped(c.Counter.Vertex.Type, c.Counter.Metric)
	}
	return c.Kind != SlotsMoved && s.EdgeTypeDropped(c.List.Type)
}

// DroppedSince describes the types and metrics that were dropped after the given schema version.
func (s *Schema) DroppedSince(version uint64) (descriptions []string) {
	for _, r := range s.retired {
		if !r.Dropped || r.Version <= version {
			continue
		}
		description := s.describe(r.declaration)
		// A metric that is recomputed gets a new ID but keeps its name.
		if _, exists := s.Metric(r.Vertex, r.Name); exists && r.Kind == kindMetric {
			description = "the old values of " + description
		}
		descriptions = append(descriptions, description)
	}
	return descriptions
}

// DroppedOnlyEdgesSince reports whether nothing other than edge types was dropped after the given
// schema version.
func (s *Schema) DroppedOnlyEdgesSince(version uint64) bool {
	return !slices.ContainsFunc(s.retired, func(r retiredName) bool {
		return r.Dropped && r.Version > version && r.Kind != kindEdge
	})
}

// currentEdgeName returns the present name of the edge type that had the given name in an earlier
// schema version. It returns "" if that type was dropped, even if a new type has taken its name.
func (s *Schema) currentEdgeName(name string, version uint64) string {
	for _, r := range s.retired {
		if r.Kind == kindEdge && r.Version > version && r.Name == name {
			name = r.Became
			version = r.Version
		}
	}
	return name
}

func (s *Schema) describe(d declaration) string {
	switch d.Kind {
	case kindEdge:
		return fmt.Sprintf("edge type %s (to %s)", d.Name, s.lastVertexName(d.To))
	case kindMetric:
		return fmt.Sprintf("metric %s.%s", s.lastVertexName(d.Vertex), d.Name)
	}
	return "vertex type " + d.Name
}

func (s *Schema) lastVertexName(t VertexType) string {
	for _, r := range s.retired {
		if r.Dropped && r.typeKey == vertexKey(t) {
			return r.Name
		}
	}
	return s.VertexTypeName(t)
}
