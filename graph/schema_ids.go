package graph

import (
	"fmt"
	"maps"
	"slices"
)

// namespace identifies a set of declarations whose names and IDs must be unique.
type namespace struct {
	Kind   string     `json:"kind"`
	Vertex VertexType `json:"vertex,omitempty"` // the type that has the metric
}

// These are the values of namespace.Kind.
const (
	kindVertex = "vertex"
	kindEdge   = "edge"
	kindMetric = "metric"
)

// idSpace assigns IDs to a schema file's vertex types, to its edge types, or to the metrics of one
// vertex type. Those that exist in the current schema keep their IDs, and new ones get unused IDs.
type idSpace struct {
	limit   uint32
	initial bool // there is no current schema
	byName  map[string]uint32
	byID    map[uint32]string
	former  map[uint32][]string
	taken   map[uint32]bool // IDs that the new document uses
	matched map[string]bool
}

func (s *Schema) newIDSpace(ns namespace, limit uint32) *idSpace {
	sp := &idSpace{
		limit:   limit,
		initial: s.Version == 0,
		byName:  map[string]uint32{},
		byID:    map[uint32]string{},
		former:  map[uint32][]string{},
		taken:   map[uint32]bool{},
		matched: map[string]bool{},
	}
	for _, r := range s.retired {
		if r.namespace == ns {
			sp.former[r.ID] = append(sp.former[r.ID], r.Name)
		}
	}
	return sp
}

func (sp *idSpace) addCurrent(name string, id uint32) { sp.byName[name], sp.byID[id] = id, name }

// match looks up a schema file's type or metric in the current schema: first by name, then by
// renamedFrom, then by id. It returns the current name, or "" if nothing matches. The ID of a
// dropped type or metric never matches.
func (sp *idSpace) match(path, name, renamedFrom string, id uint32) (string, error) {
	current := sp.byID[id]
	switch {
	case sp.byName[name] != 0:
		if renamedFrom != name && sp.byName[renamedFrom] != 0 && !sp.wasNamed(name, renamedFrom) {
			return "", schemaErrorf("%s.renamed_from: the name %q is in use by another type or metric; "+
				"rename or drop that one in a separate change first", path, name)
		}
		current = name
	case sp.byName[renamedFrom] != 0:
		current = renamedFrom
	case renamedFrom != "" && !sp.initial:
		return "", schemaErrorf("%s.renamed_from: the current schema has no type or metric named %q; "+
			"correct the name or remove renamed_from", path, renamedFrom)
	case current == "":
		return "", nil
	}

	if dropped := sp.byID[id] == "" && sp.former[id] != nil; id != 0 && !dropped && sp.byID[id] != current {
		return "", schemaErrorf("%s.id: cannot change from %d to %d; omit id to keep the current ID",
			path, sp.byName[current], id)
	}
	if sp.matched[current] {
		return "", schemaErrorf("%s: two declarations refer to the existing type or metric %q; to reuse its name, "+
			"rename it in a separate change first", path, current)
	}

	sp.matched[current] = true
	return current, nil
}

func (sp *idSpace) wasNamed(current, former string) bool {
	for id, names := range sp.former {
		if sp.byID[id] == current && slices.Contains(names, former) {
			return true
		}
	}
	return false
}

// allocate returns the requested ID if it is nonzero and has never been used, and otherwise the
// lowest unused ID.
func (sp *idSpace) allocate(path string, requested uint32) (uint32, error) {
	unused := func(id uint32) bool { return sp.byID[id] == "" && sp.former[id] == nil }
	if requested != 0 && unused(requested) {
		return requested, nil
	}
	for id := uint32(1); id <= sp.limit; id++ {
		if !sp.taken[id] && unused(id) {
			sp.taken[id] = true
			return id, nil
		}
	}
	return 0, schemaErrorf("%s: cannot assign a numeric ID to this type or metric: all %d IDs have been used, "+
		"and the IDs of dropped ones cannot be reused", path, sp.limit)
}

// assign returns the existing ID of a vertex type or metric, or allocates an ID if it is new.
func (sp *idSpace) assign(path, name, renamedFrom string, id uint32) (uint32, error) {
	current, err := sp.match(path, name, renamedFrom, id)
	if err != nil {
		return 0, err
	}
	if current != "" {
		return sp.byName[current], nil
	}

	return sp.allocate(path, id)
}

// resolve builds the schema that source describes. Types and metrics that already exist in s keep
// their IDs. now is in Unix microseconds.
func (s *Schema) resolve(source schemaDoc, now int64) (*Schema, error) {
	if err := source.validateSize(); err != nil {
		return nil, err
	}

	doc := schemaDoc{
		Version:   source.Version,
		Retired:   s.retired,
		Vertices:  slices.Clone(source.Vertices),
		Edges:     slices.Clone(source.Edges),
		Rankings:  source.Rankings,
		TimeZones: source.TimeZones,
	}

	if err := s.resolveZones(&doc, now); err != nil {
		return nil, err
	}
	zones, err := parseZones(doc.TimeZones)
	if err != nil {
		return nil, err
	}

	vertexIDs, recreated, err := s.assignVertexIDs(doc.Vertices)
	if err != nil {
		return nil, err
	}
	edges, err := s.assignEdgeIDs(doc.Edges, vertexIDs, recreated)
	if err != nil {
		return nil, err
	}
	if err := s.assignMetricIDs(doc.Vertices, edges, zones); err != nil {
		return nil, err
	}

	if s.Version > 0 {
		doc.Version = s.Version + 1
		doc.NamesSince = s.namesSince
		doc.Cluster = s.cluster
		doc.RestoredFrom = s.RestoredFrom
		doc.RestoredAt = s.RestoredAt
		s.assignIdentities(&doc)
	}

	next, err := newSchema(doc)
	if err != nil {
		return nil, err
	}
	next.source = source
	return next, nil
}

// assignVertexIDs fills in the vertex type IDs in docs and returns them by name. A type that
// switches between integer and string vertex IDs cannot keep its data, so it gets a new type ID in
// docs. For such a type, both ids and recreated hold the old type ID.
func (s *Schema) assignVertexIDs(
	docs []vertexDoc,
) (ids map[string]VertexType, recreated map[VertexType]bool, err error) {
	sp := s.newIDSpace(namespace{Kind: kindVertex}, MaxTypeID)
	for _, v := range s.vertices {
		sp.addCurrent(v.Name, uint32(v.ID))
	}
	for _, v := range docs {
		sp.taken[v.ID] = true
	}

	ids = map[string]VertexType{}
	recreated = map[VertexType]bool{}
	for i, v := range docs {
		path := fmt.Sprintf("vertices[%s]", v.Name)
		if docs[i].ID, err = sp.assign(path, v.Name, v.RenamedFrom, v.ID); err != nil {
			return nil, nil, err
		}
		ids[v.Name] = VertexType(docs[i].ID)

		if old := s.vertexByID[ids[v.Name]]; old != nil && old.StringIDs != (v.IDs == "string") {
			if docs[i].ID, err = sp.allocate(path, 0); err != nil {
				return nil, nil, err
			}
			recreated[old.ID] = true
		}
	}

	return ids, recreated, nil
}

// assignEdgeIDs fills in the edge type IDs in docs. For each edge type of s that docs keeps, the
// result maps the type's ID to its name in docs.
func (s *Schema) assignEdgeIDs(
	docs []edgeDoc, vertexIDs map[string]VertexType, recreated map[VertexType]bool,
) (kept map[EdgeType]string, err error) {
	sp := s.newIDSpace(namespace{Kind: kindEdge}, MaxTypeID)
	for _, e := range slices.Backward(s.edges) {
		sp.addCurrent(e.Name, uint32(e.ID))
	}
	for i, e := range docs {
		docs[i].ID = make([]uint32, len(e.To))
		copy(docs[i].ID, e.ID)
		for _, id := range docs[i].ID {
			sp.taken[id] = true
		}
	}

	kept = map[EdgeType]string{}
	continued := make([]*EdgeTypeDef, len(docs))
	for i, e := range docs {
		current, err := sp.match("edges["+e.Name+"]", e.Name, e.RenamedFrom, e.ID[0])
		if err != nil {
			return nil, err
		}
		if current == "" {
			continued[i] = new(EdgeTypeDef)
			continue
		}

		continued[i] = s.edgeByName[current]
		if err := s.checkEdgeChange(continued[i], e, vertexIDs); err != nil {
			return nil, err
		}
	}

	// An edge type has one ID per destination type. Assign every edge type its first ID, then its
	// second, and so on, so that appending a destination type does not renumber other edge types.
	for n := range maxDestinations {
		for i, e := range docs {
			if n >= len(e.To) {
				continue
			}
			if old, ok := continued[i].Variant(vertexIDs[e.To[n]]); ok && !recreated[old.From] && !recreated[old.To] {
				e.ID[n], kept[old.ID] = uint32(old.ID), e.Name
			} else if e.ID[n], err = sp.allocate("edges["+e.Name+"]", e.ID[n]); err != nil {
				return nil, err
			}
		}
	}

	return kept, nil
}

func (s *Schema) checkEdgeChange(old *EdgeTypeDef, e edgeDoc, vertexIDs map[string]VertexType) error {
	if old.From != vertexIDs[e.From] || old.Symmetric != e.Symmetric {
		return schemaErrorf(`edges[%s]: "from" and "symmetric" cannot change; add a new edge type, `+
			"or, if you renamed vertex type %s, set renamed_from on its entry under vertices",
			e.Name, s.VertexTypeName(old.From))
	}
	if old.Labels != NoLabels && e.Labels != old.Labels && e.Labels != ManyLabels {
		return schemaErrorf(`edges[%s].labels: cannot change from %q to %.64q, because stored edges may have `+
			"more labels than that allows; add a new edge type", e.Name, old.Labels, e.Labels)
	}
	_, existed := old.Variant(vertexIDs[e.To[0]])
	if !existed || slices.ContainsFunc(e.To[1:], func(to string) bool { return vertexIDs[to] == old.To }) {
		return schemaErrorf("edges[%s].to: %s must stay first, because it is the default destination type; "+
			"list other types after it, or, if you renamed that vertex type, "+
			"set renamed_from on its entry under vertices", e.Name, s.VertexTypeName(old.To))
	}
	return nil
}

// assignMetricIDs fills in the metric IDs in docs, and carries over what is known about their periods.
func (s *Schema) assignMetricIDs(docs []vertexDoc, keptEdges map[EdgeType]string, zones zoneSet) error {
	spaces := make([]*idSpace, len(docs))
	kept := keptNames{edges: keptEdges, metrics: map[typeKey]string{}}
	for i := range docs {
		var err error
		if spaces[i], err = s.matchMetrics(&docs[i], kept); err != nil {
			return err
		}
	}

	// A derived metric can sum a metric of a later vertex type, so this needs all matches.
	for i, v := range docs {
		for j := range v.Metrics {
			if err := s.continueMetric(&v, &v.Metrics[j], spaces[i], kept, zones); err != nil {
				return err
			}
		}
	}
	return nil
}

// keptNames holds the new names of the edge types and metrics that a schema file keeps.
type keptNames struct {
	edges   map[EdgeType]string
	metrics map[typeKey]string
}

// matchMetrics gives the metrics of v their existing IDs, or new ones. It adds them to kept.
func (s *Schema) matchMetrics(v *vertexDoc, kept keptNames) (sp *idSpace, err error) {
	t := VertexType(v.ID)
	sp = s.newIDSpace(namespace{kindMetric, t}, maxMetrics)
	for _, m := range s.Metrics(t) {
		sp.addCurrent(m.Name, uint32(m.ID))
	}

	v.Metrics = slices.Clone(v.Metrics)
	for _, m := range v.Metrics {
		sp.taken[m.ID] = true
	}

	for i := range v.Metrics {
		m := &v.Metrics[i]
		path := fmt.Sprintf("vertices[%s].metrics[%s]", v.Name, m.Name)
		if m.ID, err = sp.assign(path, m.Name, m.RenamedFrom, m.ID); err != nil {
			return nil, err
		}
		kept.metrics[metricKey(t, Metric(m.ID))] = m.Name
	}
	return sp, nil
}

// continueMetric checks the change of a metric of v that may already exist.
func (s *Schema) continueMetric(v *vertexDoc, m *metricDoc, sp *idSpace, kept keptNames, zones zoneSet) error {
	t := VertexType(v.ID)
	old, ok := s.MetricByID(t, Metric(m.ID))
	if !ok {
		return nil
	}

	path := fmt.Sprintf("vertices[%s].metrics[%s]", v.Name, m.Name)
	if old.Derived != (m.Derived != nil) {
		return schemaErrorf("%s: cannot add or remove \"derived\" on an existing metric; add a new metric instead",
			path)
	}

	periods, err := m.Periods.parse(zones, path)
	if err != nil {
		return err
	}
	if !old.Derived {
		return m.continuePeriods(path, periods, old.Periods)
	}

	recompute := periods.needsRecompute(old.Periods)
	for _, d := range s.derived {
		if d.Vertex != t || d.Metric != old.ID {
			continue
		}

		sum := kept.edges[d.Sum]
		if d.SumMetric != 0 {
			sum = kept.metrics[metricKey(s.edgeByID[d.Over].To, d.SumMetric)]
		}
		if over := kept.edges[d.Over]; sum == "" || over == "" {
			recompute = true
		} else if m.Derived.Sum != sum || m.Derived.Over != over {
			return schemaErrorf(
				`%s: an existing derived metric must keep its "sum" and "over" settings; add a new metric instead`,
				path)
		}
		if !maps.Equal(d.Weights, m.Derived.Weights) {
			recompute = true
		}
	}

	// A reset of the clock may have excluded some periods, and a file without since must not bring them back.
	if periods != nil && periods.Since == 0 && !recompute {
		m.Periods = periods.doc()
		m.Periods.Since = old.Periods.doc().Since
	}

	// The metric has other weights or more periods, or what it sums is being dropped, so its stored values are
	// obsolete. Giving the metric a new ID causes them to be discarded and recomputed.
	if recompute {
		m.ID, err = sp.allocate(path, 0)
		return err
	}

	m.Computation = old.computation
	return nil
}
