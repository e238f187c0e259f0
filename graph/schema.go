package graph

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
)

// Schema declares vertex types, edge types, metrics and derived counters. It is immutable.
type Schema struct {
	Version  uint64
	vertices []*VertexTypeDef
	edges    []*EdgeTypeDef
	derived  []*Derived

	vertexByName  map[string]*VertexTypeDef
	vertexByID    map[VertexType]*VertexTypeDef
	edgeByName    map[string]*EdgeTypeDef
	edgeByID      map[EdgeType]*EdgeTypeDef
	derivedBySum  map[EdgeType][]*Derived
	derivedByOver map[EdgeType][]*Derived
}

// VertexTypeDef defines a vertex type.
type VertexTypeDef struct {
	ID      VertexType
	Name    string
	Dense   bool // IDs are small and have few gaps
	Metrics []*MetricDef
}

// MetricDef defines a counter that every vertex of a type has. Its ID selects a field of the
// vertex's counter row.
type MetricDef struct {
	ID       Metric
	Name     string
	Min, Max int64 // inclusive bounds that every increment enforces
	Derived  bool
}

// EdgeTypeDef defines an edge type.
type EdgeTypeDef struct {
	ID        EdgeType
	Name      string
	From, To  VertexType
	Inverse   string
	Symmetric bool
}

// Derived defines a counter that is computed from edges. Its value for a vertex is the number of
// Sum edges that point to the destinations of the vertex's Over edges. For example, likes_received
// sums "like" over "published". A note with several publishers counts fully for each of them.
type Derived struct {
	Vertex VertexType
	Metric Metric
	Sum    EdgeType
	Over   EdgeType
}

// Schema limits.
const (
	maxTypes    = 1024
	maxMetrics  = 64     // fields of a counter row
	MaxTypeID   = 0xFEFF // higher numbers are reserved by the key layout
	maxNameSize = 63
)

// ErrSchema means that a schema is invalid or incompatible with the current one.
var ErrSchema = errors.New("schema")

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

// DerivedCounters returns all derived counters. The caller must not modify them.
func (s *Schema) DerivedCounters() []*Derived { return s.derived }

// DerivedBySum returns the derived counters whose Sum is t.
func (s *Schema) DerivedBySum(t EdgeType) []*Derived { return s.derivedBySum[t] }

// DerivedByOver returns the derived counters whose Over is t.
func (s *Schema) DerivedByOver(t EdgeType) []*Derived { return s.derivedByOver[t] }

// Dense reports whether the vertex type is declared to have dense IDs.
func (s *Schema) Dense(t VertexType) bool {
	d, ok := s.vertexByID[t]
	return ok && d.Dense
}

// EdgeType finds an edge type by name.
func (s *Schema) EdgeType(name string) (*EdgeTypeDef, bool) {
	d, ok := s.edgeByName[name]
	return d, ok
}

// EdgeTypeByID finds an edge type by ID.
func (s *Schema) EdgeTypeByID(id EdgeType) (*EdgeTypeDef, bool) {
	d, ok := s.edgeByID[id]
	return d, ok
}

// EdgeTypes returns all edge types, ordered by ID.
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

// schemaDoc is the serialized form of a schema. Users write it as YAML, and shards store it as
// JSON.
type schemaDoc struct {
	Version  uint64      `yaml:"version,omitempty" json:"version,omitempty"`
	Vertices []vertexDoc `yaml:"vertices" json:"vertices"`
	Edges    []edgeDoc   `yaml:"edges" json:"edges"`
}

type vertexDoc struct {
	Name    string      `yaml:"name" json:"name"`
	ID      uint32      `yaml:"id" json:"id"`
	IDs     string      `yaml:"ids,omitempty" json:"ids,omitempty"`
	Metrics []metricDoc `yaml:"metrics,omitempty" json:"metrics,omitempty"`
}

type metricDoc struct {
	Name    string      `yaml:"name" json:"name"`
	ID      uint32      `yaml:"id" json:"id"`
	Min     *int64      `yaml:"min,omitempty" json:"min,omitempty"`
	Max     *int64      `yaml:"max,omitempty" json:"max,omitempty"`
	Derived *derivedDoc `yaml:"derived,omitempty" json:"derived,omitempty"`
}

type derivedDoc struct {
	Sum  string `yaml:"sum" json:"sum"`
	Over string `yaml:"over" json:"over"`
}

type edgeDoc struct {
	Name      string `yaml:"name" json:"name"`
	ID        uint32 `yaml:"id" json:"id"`
	From      string `yaml:"from" json:"from"`
	To        string `yaml:"to" json:"to"`
	Inverse   string `yaml:"inverse,omitempty" json:"inverse,omitempty"`
	Symmetric bool   `yaml:"symmetric,omitempty" json:"symmetric,omitempty"`
}

func defaultDoc() schemaDoc {
	return schemaDoc{
		Version: 1,
		Vertices: []vertexDoc{
			{Name: "user", ID: 1, Metrics: []metricDoc{
				{Name: "likes_received", ID: 1, Derived: &derivedDoc{Sum: "like", Over: "published"}},
			}},
			{Name: "note", ID: 2, Metrics: []metricDoc{
				{Name: "views", ID: 1}, {Name: "replies", ID: 2}, {Name: "shares", ID: 3},
			}},
			{Name: "comment", ID: 3},
		},
		Edges: []edgeDoc{
			{Name: "like", ID: 1, From: "user", To: "note", Inverse: "liked_by"},
			{Name: "favorite", ID: 2, From: "user", To: "note", Inverse: "favorited_by"},
			{Name: "follow", ID: 3, From: "user", To: "user", Inverse: "followed_by"},
			{Name: "published", ID: 4, From: "user", To: "note", Inverse: "published_by"},
		},
	}
}

// DefaultSchema returns the schema that is used if none is configured.
func DefaultSchema() *Schema {
	s, err := newSchema(defaultDoc())
	if err != nil {
		panic("graph: invalid default schema: " + err.Error())
	}
	return s
}

func newSchema(doc schemaDoc) (*Schema, error) {
	s := &Schema{
		Version:      max(doc.Version, 1),
		vertexByName: map[string]*VertexTypeDef{}, vertexByID: map[VertexType]*VertexTypeDef{},
		edgeByName: map[string]*EdgeTypeDef{}, edgeByID: map[EdgeType]*EdgeTypeDef{},
		derivedBySum: map[EdgeType][]*Derived{}, derivedByOver: map[EdgeType][]*Derived{},
	}
	if len(doc.Vertices) == 0 || len(doc.Edges) == 0 {
		return nil, fmt.Errorf("%w: declare at least one type under vertices and one under edges", ErrSchema)
	}
	if len(doc.Vertices) > maxTypes || len(doc.Edges) > maxTypes {
		return nil, fmt.Errorf("%w: too many types (allowed: at most %d each under vertices and edges)", ErrSchema, maxTypes)
	}
	for _, v := range doc.Vertices {
		if err := s.addVertexType(v); err != nil {
			return nil, err
		}
	}
	for _, e := range doc.Edges {
		if err := s.addEdgeType(e); err != nil {
			return nil, err
		}
	}
	for _, v := range doc.Vertices {
		for _, m := range v.Metrics {
			if err := s.addDerived(v, m); err != nil {
				return nil, err
			}
		}
	}
	sort.Slice(s.vertices, func(i, j int) bool { return s.vertices[i].ID < s.vertices[j].ID })
	sort.Slice(s.edges, func(i, j int) bool { return s.edges[i].ID < s.edges[j].ID })
	return s, nil
}

func (s *Schema) addVertexType(v vertexDoc) error {
	path := fmt.Sprintf("vertices[%s]", v.Name)
	if err := validateNameAndID(path, v.Name, v.ID); err != nil {
		return err
	}
	if s.vertexByName[v.Name] != nil || s.vertexByID[VertexType(v.ID)] != nil {
		return fmt.Errorf("%w: %s: the name or id %d is already in use; both must be unique", ErrSchema, path, v.ID)
	}
	if v.IDs != "" && v.IDs != "dense" && v.IDs != "sparse" {
		return fmt.Errorf("%w: %s.ids: unknown value %q (allowed: dense, sparse)", ErrSchema, path, v.IDs)
	}
	d := &VertexTypeDef{ID: VertexType(v.ID), Name: v.Name, Dense: v.IDs == "dense"}
	for _, m := range v.Metrics {
		md, err := newMetric(path, d, m)
		if err != nil {
			return err
		}
		d.Metrics = append(d.Metrics, md)
	}
	sort.Slice(d.Metrics, func(i, j int) bool { return d.Metrics[i].ID < d.Metrics[j].ID })
	s.vertices = append(s.vertices, d)
	s.vertexByName[d.Name], s.vertexByID[d.ID] = d, d
	return nil
}

func newMetric(path string, d *VertexTypeDef, m metricDoc) (*MetricDef, error) {
	path += ".metrics[" + m.Name + "]"
	if err := validateNameAndID(path, m.Name, m.ID); err != nil {
		return nil, err
	}
	if m.ID > maxMetrics {
		return nil, fmt.Errorf("%w: %s.id: %d is out of range (allowed: 1 to %d)", ErrSchema, path, m.ID, maxMetrics)
	}
	for _, o := range d.Metrics {
		if o.Name == m.Name || o.ID == Metric(m.ID) {
			return nil, fmt.Errorf("%w: %s: the name or id %d is already in use; both must be unique", ErrSchema, path, m.ID)
		}
	}
	md := &MetricDef{ID: Metric(m.ID), Name: m.Name, Min: math.MinInt64, Max: math.MaxInt64, Derived: m.Derived != nil}
	if m.Min != nil {
		md.Min = *m.Min
	}
	if m.Max != nil {
		md.Max = *m.Max
	}
	if md.Min > 0 || md.Max < 0 || (md.Derived && (m.Min != nil || m.Max != nil)) {
		return nil, fmt.Errorf("%w: %s: min must be at most 0 and max at least 0, because counters start at 0", ErrSchema, path)
	}
	return md, nil
}

func (s *Schema) addEdgeType(e edgeDoc) error {
	path := fmt.Sprintf("edges[%s]", e.Name)
	if err := validateNameAndID(path, e.Name, e.ID); err != nil {
		return err
	}
	if s.edgeByName[e.Name] != nil || s.edgeByID[EdgeType(e.ID)] != nil {
		return fmt.Errorf("%w: %s: the name or id %d is already in use; both must be unique", ErrSchema, path, e.ID)
	}
	from, ok := s.vertexByName[e.From]
	if !ok {
		return fmt.Errorf("%w: %s.from: unknown vertex type %q; declare it under vertices", ErrSchema, path, e.From)
	}
	to, ok := s.vertexByName[e.To]
	if !ok {
		return fmt.Errorf("%w: %s.to: unknown vertex type %q; declare it under vertices", ErrSchema, path, e.To)
	}
	if e.Symmetric && from != to {
		return fmt.Errorf("%w: %s: a symmetric edge type needs the same vertex type in \"from\" and \"to\"", ErrSchema, path)
	}
	d := &EdgeTypeDef{ID: EdgeType(e.ID), Name: e.Name, From: from.ID, To: to.ID, Inverse: e.Inverse, Symmetric: e.Symmetric}
	s.edges = append(s.edges, d)
	s.edgeByName[d.Name], s.edgeByID[d.ID] = d, d
	return nil
}

func (s *Schema) addDerived(v vertexDoc, m metricDoc) error {
	if m.Derived == nil {
		return nil
	}
	path := fmt.Sprintf("vertices[%s].metrics[%s].derived", v.Name, m.Name)
	sum, over := s.edgeByName[m.Derived.Sum], s.edgeByName[m.Derived.Over]
	switch {
	case sum == nil || over == nil:
		return fmt.Errorf(`%w: %s: "sum" and "over" must name edge types that are declared under edges`, ErrSchema, path)
	case sum.Symmetric || over.Symmetric:
		return fmt.Errorf(`%w: %s: "sum" and "over" must not be symmetric edge types`, ErrSchema, path)
	case sum == over:
		return fmt.Errorf(`%w: %s: "sum" and "over" must be different edge types`, ErrSchema, path)
	case over.From != VertexType(v.ID) || sum.To != over.To:
		return fmt.Errorf(`%w: %s: the "over" edge type must start at %s and have the same destination type as "sum"`, ErrSchema, path, v.Name)
	}
	d := &Derived{Vertex: VertexType(v.ID), Metric: Metric(m.ID), Sum: sum.ID, Over: over.ID}
	s.derived = append(s.derived, d)
	s.derivedBySum[sum.ID] = append(s.derivedBySum[sum.ID], d)
	s.derivedByOver[over.ID] = append(s.derivedByOver[over.ID], d)
	return nil
}

func validateNameAndID(path, name string, id uint32) error {
	ok := len(name) > 0 && len(name) <= maxNameSize && name[0] >= 'a' && name[0] <= 'z'
	for _, c := range []byte(name) {
		ok = ok && (c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '_')
	}
	if !ok {
		return fmt.Errorf("%w: %s.name: must start with a letter and consist of at most %d characters from a-z, 0-9 and _", ErrSchema, path, maxNameSize)
	}
	if id == 0 || id > MaxTypeID {
		return fmt.Errorf("%w: %s.id: %d is out of range (allowed: 1 to %d)", ErrSchema, path, id, MaxTypeID)
	}
	return nil
}

// Encode returns the stored form of the schema, which is deterministic JSON.
func (s *Schema) Encode() []byte {
	b, err := json.Marshal(s.doc())
	if err != nil {
		panic("graph: cannot encode schema: " + err.Error())
	}
	return b
}

// DecodeSchema is the inverse of Encode.
func DecodeSchema(b []byte) (*Schema, error) {
	var doc schemaDoc
	if err := json.Unmarshal(b, &doc); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrSchema, err)
	}
	return newSchema(doc)
}

func (d *MetricDef) HasMin() bool { return d.Min != math.MinInt64 }
func (d *MetricDef) HasMax() bool { return d.Max != math.MaxInt64 }

// ForwardList returns the list that holds the forward edges of src.
func (d *EdgeTypeDef) ForwardList(src uint64) ListKey {
	return ListKey{Vertex: Vertex{d.From, src}, Type: d.ID, Dir: Out}
}

func (d *EdgeTypeDef) InverseList(dst uint64) ListKey {
	l := ListKey{Vertex: Vertex{d.To, dst}, Type: d.ID, Dir: In}
	if d.Symmetric {
		l.Dir = Out
	}
	return l
}

// Backfills reports whether s declares a derived counter over edges that may be stored
// already under old, the schema before it.
func (s *Schema) Backfills(old *Schema) bool {
	for _, d := range s.DerivedAddedSince(old) {
		_, sum := old.edgeByID[d.Sum]
		_, over := old.edgeByID[d.Over]
		if sum && over {
			return true
		}
	}
	return false
}

// DerivedAddedSince returns the derived counters that are in s but not in old, which may be nil.
func (s *Schema) DerivedAddedSince(old *Schema) (added []*Derived) {
	for _, d := range s.DerivedCounters() {
		if old == nil || !slices.ContainsFunc(old.derived, func(o *Derived) bool { return *o == *d }) {
			added = append(added, d)
		}
	}
	return added
}

// OppositeList returns the list of peer that holds the other copy of an edge in l.
func (d *EdgeTypeDef) OppositeList(l ListKey, peer uint64) ListKey {
	switch l.Dir {
	case In:
		return d.ForwardList(peer)
	case HiddenOut:
		return d.InverseList(peer).WithDir(HiddenIn)
	case HiddenIn:
		return d.ForwardList(peer).WithDir(HiddenOut)
	}
	if d.Symmetric {
		return ListKey{Vertex: Vertex{d.From, peer}, Type: d.ID, Dir: Out}
	}
	return d.InverseList(peer)
}

// Locate returns the list that holds the forward edge between two vertices, and the edge's peer ID
// in that list.
func (d *EdgeTypeDef) Locate(src, dst uint64) (ListKey, uint64) {
	if d.Symmetric && src > dst {
		src, dst = dst, src
	}
	return d.ForwardList(src), dst
}
