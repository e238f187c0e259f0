package graph

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
)

// Limits that the stored formats impose on a schema.
const (
	maxMetrics = 64     // per vertex type; each metric is a field of the vertex's counter row
	MaxTypeID  = 0xFEFF // higher numbers are reserved by the key layout
)

// ErrSchema means that a schema is invalid or incompatible with the current one.
var ErrSchema = errors.New("schema")

// newSchema builds the schema that doc describes. It also builds stored schemas, so it rejects only a document that has
// no meaning, such as one that refers to an undeclared type. It must accept whatever any release has accepted. All
// other checks belong in schema_rules.go.
func newSchema(doc schemaDoc) (*Schema, error) {
	s := &Schema{
		Version:            max(doc.Version, 1),
		AwaitsRestore:      doc.AwaitsRestore,
		RestoredFrom:       doc.RestoredFrom,
		RestoredAt:         doc.RestoredAt,
		namesSince:         doc.NamesSince,
		declaredIn:         doc.DeclaredIn,
		cluster:            doc.Cluster,
		lastZoneID:         doc.LastZoneID,
		source:             doc,
		edgeByInverse:      map[string]*EdgeTypeDef{},
		edgeNameByIdentity: map[uint64]string{},
		vertexByName:       map[string]*VertexTypeDef{},
		vertexByID:         map[VertexType]*VertexTypeDef{},
		edgeByName:         map[string]*EdgeTypeDef{},
		edgeByID:           map[EdgeType]*EdgeTypeDef{},
		derivedBySum:       map[EdgeType][]*Derived{},
		derivedByOver:      map[EdgeType][]*Derived{},
	}

	var err error
	if s.zones, err = parseZones(doc.TimeZones); err != nil {
		return nil, err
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

	for _, r := range doc.Rankings {
		if err := s.addRanking(r); err != nil {
			return nil, err
		}
	}

	s.setRetired(doc.Retired)
	sort.Slice(s.vertices, func(i, j int) bool { return s.vertices[i].ID < s.vertices[j].ID })
	sort.Slice(s.edges, func(i, j int) bool { return s.edges[i].ID < s.edges[j].ID })
	return s, nil
}

func schemaErrorf(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrSchema, fmt.Sprintf(format, args...))
}

func (s *Schema) addVertexType(v vertexDoc) error {
	path := fmt.Sprintf("vertices[%s]", v.Name)
	if err := validateTypeID(path, v.ID, MaxTypeID); err != nil {
		return err
	}
	if s.vertexByName[v.Name] != nil || s.vertexByID[VertexType(v.ID)] != nil {
		return schemaErrorf("%s: the name or id %d is already in use by another vertex type; both must be unique",
			path, v.ID)
	}
	if v.IDs != "" && v.IDs != "integer" && v.IDs != "string" {
		return schemaErrorf("%s.ids: unknown value %q (allowed: integer, string)", path, v.IDs)
	}

	d := &VertexTypeDef{ID: VertexType(v.ID), Name: v.Name, StringIDs: v.IDs == "string"}
	for _, m := range v.Metrics {
		md, err := s.newMetric(path, d, m)
		if err != nil {
			return err
		}
		d.Metrics = append(d.Metrics, md)

		if md.IsIncomplete() {
			s.incomplete = append(s.incomplete, CounterRef{Vertex: Vertex{Type: d.ID}, Metric: md.ID})
		}
		if md.Periods != nil && md.Periods.pendingKeep != nil {
			s.hasPendingPeriods = true
		}
	}
	sort.Slice(d.Metrics, func(i, j int) bool { return d.Metrics[i].ID < d.Metrics[j].ID })

	s.vertices = append(s.vertices, d)
	s.vertexByName[d.Name], s.vertexByID[d.ID] = d, d
	return nil
}

func (s *Schema) newMetric(path string, d *VertexTypeDef, m metricDoc) (_ *MetricDef, err error) {
	path += ".metrics[" + m.Name + "]"
	if err := validateTypeID(path, m.ID, maxMetrics); err != nil {
		return nil, err
	}
	for _, o := range d.Metrics {
		if o.Name == m.Name || o.ID == Metric(m.ID) {
			return nil, schemaErrorf("%s: the name or id %d is already in use by another metric of this vertex "+
				"type; both must be unique", path, m.ID)
		}
	}

	md := &MetricDef{ID: Metric(m.ID), Name: m.Name, Min: math.MinInt64, Max: math.MaxInt64, Derived: m.Derived != nil}
	md.computation = m.Computation
	if m.Min != nil {
		md.Min = *m.Min
	}
	if m.Max != nil {
		md.Max = *m.Max
	}

	md.Periods, err = m.Periods.parse(s.zones, path)
	return md, err
}

func (s *Schema) addEdgeType(e edgeDoc) error {
	path := fmt.Sprintf("edges[%s]", e.Name)
	from, ok := s.vertexByName[e.From]
	switch {
	case !ok:
		return schemaErrorf("%s.from: unknown vertex type %q; declare it under vertices", path, e.From)
	case len(e.To) == 0 || len(e.ID) != len(e.To):
		return schemaErrorf(
			"%s.id: got %d numeric edge type IDs, want %d (one for each destination type listed in \"to\")",
			path, len(e.ID), len(e.To))
	case e.Symmetric && (len(e.To) > 1 || e.To[0] != e.From):
		return schemaErrorf(`%s: a symmetric edge type needs the same vertex type in "from" and "to"`, path)
	}

	options, err := e.options(path)
	if err != nil {
		return err
	}

	identity := cmp.Or(e.Identity, uint64(e.ID[0]))
	variants := make([]*EdgeTypeDef, len(e.To))
	for i, name := range e.To {
		if err := validateTypeID(path, e.ID[i], MaxTypeID); err != nil {
			return err
		}

		id := EdgeType(e.ID[i])
		to := s.vertexByName[name]
		switch {
		case to == nil:
			return schemaErrorf("%s.to: unknown vertex type %q; declare it under vertices", path, name)
		case slices.Contains(e.To[:i], name):
			return schemaErrorf("%s.to: vertex type %q is listed twice", path, name)
		case s.edgeByInverse[e.Name] != nil:
			return schemaErrorf("edges[%s].inverse: %q is already the name of an edge type",
				s.edgeByInverse[e.Name].Name, e.Name)
		case s.edgeByName[e.Name] != nil || s.edgeByID[id] != nil:
			return schemaErrorf("%s: the name or id %d is already in use by another edge type; both must be unique",
				path, id)
		}

		variants[i] = &EdgeTypeDef{
			ID:           id,
			Name:         e.Name,
			From:         from.ID,
			To:           to.ID,
			Inverse:      e.Inverse,
			Symmetric:    e.Symmetric,
			MaxOutDegree: e.MaxOutDegree,
			EdgeOptions:  options,
			identity:     identity,
			variants:     variants,
		}
		s.edgeByID[id] = variants[i]
	}

	s.edges = append(s.edges, variants...)
	s.edgeByName[e.Name] = variants[0]
	s.edgeNameByIdentity[identity] = e.Name

	isOwnInverse := e.Symmetric && e.Inverse == e.Name
	if e.Inverse == "" || isOwnInverse {
		return nil
	}
	if s.edgeByName[e.Inverse] != nil || s.edgeByInverse[e.Inverse] != nil {
		return schemaErrorf("%s.inverse: %q is already the name or inverse name of an edge type", path, e.Inverse)
	}
	s.edgeByInverse[e.Inverse] = variants[0]
	return nil
}

func (s *Schema) addDerived(v vertexDoc, m metricDoc) error {
	if m.Derived == nil {
		return nil
	}

	path := fmt.Sprintf("vertices[%s].metrics[%s].derived", v.Name, m.Name)
	over := s.edgeByName[m.Derived.Over]
	switch {
	case over == nil:
		return schemaErrorf(`%s: "over" must name an edge type that is declared under edges`, path)
	case over.Symmetric:
		return schemaErrorf(`%s: "sum" and "over" must not be symmetric edge types`, path)
	}

	def, _ := s.MetricByID(VertexType(v.ID), Metric(m.ID))
	addSum := s.addMetricSum
	if s.edgeByName[m.Derived.Sum] != nil { // An edge type wins over a metric of the same name.
		addSum = s.addEdgeSum
	}

	before := len(s.derived)
	for _, owned := range over.variants {
		d := &Derived{
			Vertex:  VertexType(v.ID),
			Metric:  def.ID,
			Over:    owned.ID,
			Weights: m.Derived.Weights,
			Periods: def.Periods,
			SumName: m.Derived.Sum,
		}
		added, err := addSum(path, def, d, owned)
		if err != nil {
			return err
		}
		if added {
			s.derived = append(s.derived, d)
			s.derivedByOver[d.Over] = append(s.derivedByOver[d.Over], d)
		}
	}

	if over.From != VertexType(v.ID) || len(s.derived) == before {
		return schemaErrorf(`%s: the "over" edge type must have "from: %s", and "sum" must name an edge type that `+
			"shares a destination type with it, or a metric of such a destination type", path, v.Name)
	}
	return nil
}

// addEdgeSum makes d, a part of metric def, count edges. It returns false if they cannot point to the destination type
// of owned.
func (s *Schema) addEdgeSum(path string, _ *MetricDef, d *Derived, owned *EdgeTypeDef) (bool, error) {
	sum := s.edgeByName[d.SumName]
	counted, isCounted := sum.Variant(owned.To)
	switch {
	case sum.Symmetric:
		return false, schemaErrorf(`%s: "sum" and "over" must not be symmetric edge types`, path)
	case sum.Name == owned.Name:
		return false, schemaErrorf(`%s: "sum" and "over" must be different edge types`, path)
	}

	if isCounted {
		d.Sum = counted.ID
		s.derivedBySum[d.Sum] = append(s.derivedBySum[d.Sum], d)
	}
	return isCounted, nil
}

// addMetricSum makes d, a part of metric def, add up a metric. It returns false if the destination type of owned lacks
// that metric.
func (s *Schema) addMetricSum(path string, def *MetricDef, d *Derived, owned *EdgeTypeDef) (bool, error) {
	summed, ok := s.Metric(owned.To, d.SumName)
	switch {
	case !ok:
		return false, nil
	case summed.Derived:
		return false, schemaErrorf("%s.sum: metric %q is derived itself; sum an edge type or a plain metric",
			path, d.SumName)
	case d.Weights != nil:
		return false, schemaErrorf("%s.weights: a metric has no labels; remove the weights", path)
	}

	d.SumMetric = summed.ID
	summed.summedBy = append(summed.summedBy, d)
	return true, inheritPeriods(path, def, summed)
}

func validateTypeID(path string, id, limit uint32) error {
	if id == 0 || id > limit {
		return schemaErrorf("%s.id: %d is out of range (allowed: 1 to %d)", path, id, limit)
	}
	return nil
}
