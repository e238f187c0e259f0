package graph

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
)

// Schema limits.
const (
	maxTypes    = 1024
	maxMetrics  = 64     // per vertex type; each metric is a field of the vertex's counter row
	MaxTypeID   = 0xFEFF // higher numbers are reserved by the key layout
	maxNameSize = 63
)

// ErrSchema means that a schema is invalid or incompatible with the current one.
var ErrSchema = errors.New("schema")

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
	if md.Derived && (m.Min != nil || m.Max != nil) {
		return nil, fmt.Errorf("%w: %s: a derived metric cannot have min or max", ErrSchema, path)
	}
	if md.Min > 0 || md.Max < 0 {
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
		return fmt.Errorf(`%w: %s: the "over" edge type must start at %s and have the same destination type as "sum"`,
			ErrSchema, path, v.Name)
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
		return fmt.Errorf("%w: %s.name: must start with a letter and consist of at most %d characters from a-z, 0-9 and _",
			ErrSchema, path, maxNameSize)
	}
	if id == 0 || id > MaxTypeID {
		return fmt.Errorf("%w: %s.id: %d is out of range (allowed: 1 to %d)", ErrSchema, path, id, MaxTypeID)
	}
	return nil
}

// Successor returns the schema that results from applying next to s. If both have the same
// declarations, it returns s. Otherwise it returns a copy of next with version s.Version+1. It
// fails if next is not a compatible extension of s (see Extends).
func (s *Schema) Successor(next *Schema) (*Schema, error) {
	candidate := *next
	candidate.Version = s.Version
	if bytes.Equal(candidate.Encode(), s.Encode()) {
		return s, nil
	}
	if err := next.Extends(s); err != nil {
		return nil, err
	}
	candidate.Version = s.Version + 1
	return &candidate, nil
}

// Extends returns an error unless s keeps every type and metric of old with its name, ID and
// meaning.
func (s *Schema) Extends(old *Schema) error {
	for _, v := range old.vertices {
		n, ok := s.vertexByID[v.ID]
		if !ok || n.Name != v.Name {
			return fmt.Errorf("%w: vertex type %s (id %d) cannot be removed and must keep its name and id", ErrSchema, v.Name, v.ID)
		}
		for _, m := range v.Metrics {
			nm, ok := s.MetricByID(v.ID, m.ID)
			if !ok || nm.Name != m.Name || nm.Derived != m.Derived {
				return fmt.Errorf("%w: metric %s of %s (id %d) cannot be removed, renamed, renumbered or switched between stored and derived", ErrSchema, m.Name, v.Name, m.ID)
			}
		}
	}
	for _, e := range old.edges {
		n, ok := s.edgeByID[e.ID]
		if !ok || n.Name != e.Name || n.From != e.From || n.To != e.To || n.Symmetric != e.Symmetric {
			return fmt.Errorf("%w: edge type %s (id %d) cannot be removed and must keep its name, id, endpoint types and symmetry",
				ErrSchema, e.Name, e.ID)
		}
	}
	for _, d := range old.derived {
		if !slices.ContainsFunc(s.derived, func(n *Derived) bool { return *n == *d }) {
			m, _ := old.MetricByID(d.Vertex, d.Metric)
			return fmt.Errorf(`%w: derived metric %s must keep its "sum" and "over"; add a new metric instead`, ErrSchema, m.Name)
		}
	}
	return nil
}
