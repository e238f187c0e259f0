package graph

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// Schema declares vertex types, edge types, metrics and derived counters. It is immutable.
type Schema struct {
	// Version orders the schemas of a cluster. It is never 0.
	Version uint64
	// AwaitsRestore marks the placeholder with which a cluster is created for a restore. Nothing is served with it.
	AwaitsRestore bool
	// RestoredFrom is the ID of the cluster from whose backup this one was created, if any. RestoredAt is when that
	// restore began, in Unix microseconds.
	RestoredFrom string
	RestoredAt   int64

	cluster    string // ID of the cluster, or "" in a schema file
	namesSince uint64 // version of the last rename, drop or restore, or 0
	declaredIn uint64 // the first version with the same declarations, or 0 if it is this one
	lastZoneID uint16 // the highest ID that a time zone has ever had

	vertices []*VertexTypeDef
	edges    []*EdgeTypeDef
	derived  []*Derived
	rankings []*RankingDef
	zones    zoneSet
	retired  []retiredName // oldest first
	dropped  map[typeKey]bool
	source   schemaDoc // the document as it was written, before IDs were assigned

	incomplete        []CounterRef
	hasPendingPeriods bool

	vertexByName  map[string]*VertexTypeDef
	vertexByID    map[VertexType]*VertexTypeDef
	edgeByName    map[string]*EdgeTypeDef
	edgeByInverse map[string]*EdgeTypeDef
	edgeByID      map[EdgeType]*EdgeTypeDef
	derivedBySum  map[EdgeType][]*Derived
	derivedByOver map[EdgeType][]*Derived

	edgeNameByIdentity map[uint64]string
}

// VertexTypeDef defines a vertex type.
type VertexTypeDef struct {
	ID        VertexType
	Name      string
	StringIDs bool // callers identify vertices by strings instead of integers
	Metrics   []*MetricDef
}

// MetricDef defines a counter that every vertex of a type has. A vertex's counters are stored as
// fields of one row, and ID identifies this counter's field.
type MetricDef struct {
	ID       Metric
	Name     string
	Min, Max int64 // inclusive bounds that every increment enforces
	Derived  bool
	Periods  *Periods // nil if the metric keeps none

	summedBy    []*Derived
	computation computation
}

// SummedBy returns the derived counters that add up this metric. The caller must not modify them.
func (d *MetricDef) SummedBy() []*Derived { return d.summedBy }

// HasMin reports whether the metric has a lower bound.
func (d *MetricDef) HasMin() bool { return d.Min != math.MinInt64 }

// HasMax reports whether the metric has an upper bound.
func (d *MetricDef) HasMax() bool { return d.Max != math.MaxInt64 }

// EdgeTypeDef defines an edge type for one type of destination vertex. If an edge type allows
// several destination types, each of them has its own EdgeTypeDef, called a variant. Variants
// differ only in ID and To.
type EdgeTypeDef struct {
	ID        EdgeType
	Name      string
	From, To  VertexType
	Inverse   string
	Symmetric bool
	// MaxOutDegree limits the visible edges of this type that one source vertex may have, across
	// all destination types. Zero means no limit.
	MaxOutDegree uint64
	EdgeOptions

	identity uint64 // see Identity

	variants        []*EdgeTypeDef
	droppedVariants []EdgeType // set in the first variant only
}

// Variants returns the definitions of this edge type, one per destination type, in declared order.
// The result includes d and must not be modified.
func (d *EdgeTypeDef) Variants() []*EdgeTypeDef { return d.variants }

// Variant returns the definition of this edge type for the given destination vertex type.
func (d *EdgeTypeDef) Variant(to VertexType) (*EdgeTypeDef, bool) {
	for _, v := range d.variants {
		if v.To == to {
			return v, true
		}
	}
	return nil, false
}

// ForwardList returns the key of the list that holds the outgoing edges of src.
func (d *EdgeTypeDef) ForwardList(src uint64) ListKey {
	return ListKey{Vertex: Vertex{d.From, src}, Type: d.ID, Dir: Out}
}

// InverseList returns the key of the list that holds the edges pointing to dst. For a symmetric
// edge type, those edges are stored in dst's Out list.
func (d *EdgeTypeDef) InverseList(dst uint64) ListKey {
	l := ListKey{Vertex: Vertex{d.To, dst}, Type: d.ID, Dir: In}
	if d.Symmetric {
		l.Dir = Out
	}
	return l
}

// OppositeList returns the key of the list that stores the other copy of an edge. Both endpoints
// store the edge: l's vertex in l, and neighbor in the returned list.
func (d *EdgeTypeDef) OppositeList(l ListKey, neighbor uint64) ListKey {
	switch l.Dir {
	case In:
		return d.ForwardList(neighbor)
	case HiddenOut:
		return d.InverseList(neighbor).WithDir(HiddenIn)
	case HiddenIn:
		return d.ForwardList(neighbor).WithDir(HiddenOut)
	}
	return d.InverseList(neighbor)
}

// Locate returns the source vertex's edge list and the neighbor ID to look up in that list to find the edge
// from src to dst. For a symmetric edge, the vertex with the lower ID counts as the source.
func (d *EdgeTypeDef) Locate(src, dst uint64) (ListKey, uint64) {
	if d.Symmetric && src > dst {
		src, dst = dst, src
	}
	return d.ForwardList(src), dst
}

// Derived defines a counter that is computed from other data. For example, a user's likes_received
// counts the "like" edges (Sum) that point to the notes that the user has "published" (Over). If a
// note has several publishers, each gets all of its likes. A metric has one Derived for each destination
// type of Over that has what it sums.
type Derived struct {
	Vertex    VertexType
	Metric    Metric
	Sum       EdgeType // 0 if SumMetric is set
	SumMetric Metric   // of the destination type of Over
	SumName   string   // of Sum or SumMetric
	Over      EdgeType
	Weights   Weights  // of the Sum edges; a metric gets a new ID when they change
	Periods   *Periods // of Metric, or nil
}

// IsUnfinished reports whether s awaits a further version, because it has pending periods or incomplete counters.
func (s *Schema) IsUnfinished() bool { return s.hasPendingPeriods || len(s.incomplete) > 0 }

// VertexType finds a vertex type by name.
func (s *Schema) VertexType(name string) (VertexType, bool) {
	d, ok := s.vertexByName[name]
	if !ok {
		return 0, false
	}
	return d.ID, true
}

// VertexTypeName returns the name of t, or "#" and its ID if t is not declared.
func (s *Schema) VertexTypeName(t VertexType) string {
	if d, ok := s.vertexByID[t]; ok {
		return d.Name
	}
	return fmt.Sprintf("#%d", t)
}

// VertexTypes returns all vertex types, ordered by ID.
func (s *Schema) VertexTypes() []*VertexTypeDef { return s.vertices }

// HasVertexType reports whether the schema declares the vertex type.
func (s *Schema) HasVertexType(t VertexType) bool { return s.vertexByID[t] != nil }

// StringIDs reports whether the vertex type is declared to have string IDs.
func (s *Schema) StringIDs(t VertexType) bool {
	d, ok := s.vertexByID[t]
	return ok && d.StringIDs
}

// EdgeTypeByInverse is like EdgeType, but finds the edge type by the name of its reverse direction.
func (s *Schema) EdgeTypeByInverse(name string) (*EdgeTypeDef, bool) {
	d, ok := s.edgeByInverse[name]
	return d, ok
}

// EdgeType finds an edge type by name. If it has several destination types, the result is the
// definition for the first.
func (s *Schema) EdgeType(name string) (*EdgeTypeDef, bool) {
	d, ok := s.edgeByName[name]
	return d, ok
}

// EdgeTypeByID finds an edge type by ID.
func (s *Schema) EdgeTypeByID(id EdgeType) (*EdgeTypeDef, bool) {
	// IDs are consecutive unless a type was dropped, and indexing is much cheaper than a map lookup.
	if i := int(id) - 1; i >= 0 && i < len(s.edges) && s.edges[i].ID == id {
		return s.edges[i], true
	}
	d, ok := s.edgeByID[id]
	return d, ok
}

// EdgeTypes returns one definition for each pair of an edge type and a destination type, ordered by ID.
func (s *Schema) EdgeTypes() []*EdgeTypeDef { return s.edges }

// Metric finds a metric of a vertex type by name.
func (s *Schema) Metric(t VertexType, name string) (*MetricDef, bool) {
	for _, m := range s.Metrics(t) {
		if m.Name == name {
			return m, true
		}
	}
	return nil, false
}

// MetricByID finds a metric of a vertex type by ID.
func (s *Schema) MetricByID(t VertexType, id Metric) (*MetricDef, bool) {
	for _, m := range s.Metrics(t) {
		if m.ID == id {
			return m, true
		}
	}
	return nil, false
}

// Metrics returns the metrics of a vertex type, ordered by ID.
func (s *Schema) Metrics(t VertexType) []*MetricDef {
	if d, ok := s.vertexByID[t]; ok {
		return d.Metrics
	}
	return nil
}

// DerivedCounters returns all derived counters. The caller must not modify them.
func (s *Schema) DerivedCounters() []*Derived { return s.derived }

// DerivedBySum returns the derived counters that count edges of type t (see Derived.Sum).
func (s *Schema) DerivedBySum(t EdgeType) []*Derived { return s.derivedBySum[t] }

// DerivedByOver returns the derived counters that aggregate over edges of type t (see Derived.Over).
func (s *Schema) DerivedByOver(t EdgeType) []*Derived { return s.derivedByOver[t] }

// DerivedAddedSince returns the derived counters that are in s but not in old, which may be nil.
func (s *Schema) DerivedAddedSince(old *Schema) (added []*Derived) {
	for _, d := range s.DerivedCounters() {
		same := func(o *Derived) bool {
			return o.Vertex == d.Vertex && o.Metric == d.Metric && o.Over == d.Over &&
				o.Sum == d.Sum && o.SumMetric == d.SumMetric
		}
		if old == nil || !slices.ContainsFunc(old.derived, same) {
			added = append(added, d)
		}
	}
	return added
}

// VertexTypeNames returns the names of the types, separated by commas.
func (s *Schema) VertexTypeNames(types []VertexType) string {
	names := make([]string, len(types))
	for i, t := range types {
		names[i] = s.VertexTypeName(t)
	}
	return strings.Join(names, ", ")
}
