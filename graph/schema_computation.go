package graph

import (
	"errors"
	"fmt"
	"slices"
)

// A derived counter that is computed from existing data has partial values until every shard has sent its share and
// received those of the others. The schema marks it as incomplete before that work begins, and the cluster removes the
// mark in a later version. A replica applies that version after the last share, so its own schema tells whether its
// values are complete.

// IncompleteCountersLevel is the feature level at which a schema can mark a derived counter as incomplete. Below it,
// the cluster refuses to compute one.
const IncompleteCountersLevel = 2

// ErrCounterNotReady means that a derived counter is still being computed from existing data.
var ErrCounterNotReady = errors.New("the derived counter is being computed; see `liana jobs`")

// A computation says why a derived counter is incomplete. It is "" if the counter is complete.
type computation string

const (
	firstComputation computation = "first" // the counter has never been readable
	recomputation    computation = "again"
)

// IsIncomplete reports whether the metric is a derived counter that is being computed, and so must not be read.
func (d *MetricDef) IsIncomplete() bool { return d.computation != "" }

// IncompleteCounters returns the metrics that are incomplete, with the vertex ID 0. The caller must not modify them.
func (s *Schema) IncompleteCounters() []CounterRef { return s.incomplete }

// IsIncomplete reports whether s declares the metric as incomplete.
func (s *Schema) IsIncomplete(t VertexType, m Metric) bool {
	return slices.Contains(s.incomplete, CounterRef{Vertex: Vertex{Type: t}, Metric: m})
}

// CheckComplete returns an error that wraps ErrCounterNotReady if s declares the metric as incomplete.
func (s *Schema) CheckComplete(t VertexType, m Metric) error {
	if !s.IsIncomplete(t, m) {
		return nil
	}
	def, _ := s.MetricByID(t, m)
	return fmt.Errorf("%s.%s: %w", s.VertexTypeName(t), def.Name, ErrCounterNotReady)
}

// ListedMetrics returns what a request for all metrics of a vertex reads. A new derived counter joins them only once it
// is complete, so that adding it makes no such request fail.
func (s *Schema) ListedMetrics(t VertexType) []*MetricDef {
	if len(s.incomplete) == 0 {
		return s.Metrics(t)
	}
	isNew := func(m *MetricDef) bool { return m.computation == firstComputation }
	return slices.DeleteFunc(slices.Clone(s.Metrics(t)), isNew)
}

// WithNewCountersIncomplete returns s, the successor of old, after marking the derived counters that the shards will
// compute from existing data. It keeps the version.
func (s *Schema) WithNewCountersIncomplete(old *Schema) *Schema {
	names := old.names()
	added := slices.DeleteFunc(s.DerivedAddedSince(old), func(d *Derived) bool {
		over, amounts := s.inputsOf(d)
		return names[over] == "" || names[amounts] == "" // A new type or metric has no data.
	})
	if len(added) == 0 {
		return s
	}

	doc := s.doc()
	for _, d := range added {
		m := s.findMetricDoc(&doc, d.Vertex, d.Metric)
		before, existed := old.Metric(d.Vertex, m.Name)
		m.Computation = firstComputation
		if existed && before.computation != firstComputation {
			m.Computation = recomputation
		}
	}
	return doc.mustBuild()
}

// inputsOf returns the edge type that links the amounts of d to their owners, and the edge type or metric that holds
// those amounts.
func (s *Schema) inputsOf(d *Derived) (over, amounts typeKey) {
	if d.SumMetric != 0 {
		return edgeKey(d.Over), metricKey(s.edgeByID[d.Over].To, d.SumMetric)
	}
	return edgeKey(d.Over), edgeKey(d.Sum)
}

// DependsOn reports whether d counts edges of one of the types, or aggregates over them.
func (d *Derived) DependsOn(types []EdgeType) bool {
	return slices.Contains(types, d.Sum) || slices.Contains(types, d.Over)
}

// ProbeOtherInput returns a probe for the input of d that a bulk load of the given types does not provide. Unless that
// has data, the load leaves d at 0. See Schema.probe.
func (s *Schema) ProbeOtherInput(d *Derived, loaded []EdgeType) *Schema {
	other, amounts := s.inputsOf(d)
	if slices.Contains(loaded, d.Over) {
		other = amounts
	}
	return s.probe(func(c declaration) bool { return c.typeKey == other })
}

// Recomputing returns the successor of s in which the given derived counters are incomplete. It has a new version even
// if they already are, which invalidates a finding that their earlier computation has ended.
func (s *Schema) Recomputing(counters []*Derived) *Schema {
	doc := s.undeclaredSuccessor()
	for _, d := range counters {
		if m := s.findMetricDoc(&doc, d.Vertex, d.Metric); m.Computation == "" {
			m.Computation = recomputation
		}
	}
	return doc.mustBuild()
}

// Completed returns the successor of s in which the given metrics are complete, or s if there are none.
func (s *Schema) Completed(counters []CounterRef) *Schema {
	if len(counters) == 0 {
		return s
	}

	doc := s.undeclaredSuccessor()
	for _, c := range counters {
		s.findMetricDoc(&doc, c.Vertex.Type, c.Metric).Computation = ""
	}
	return doc.mustBuild()
}

// undeclaredSuccessor returns the next version of s for a change that a schema file does not show.
func (s *Schema) undeclaredSuccessor() schemaDoc {
	doc := s.doc()
	doc.Version++
	if doc.DeclaredIn == 0 {
		doc.DeclaredIn = s.Version
	}
	return doc
}

// IsCurrent reports whether the schema file of the given version declares the same as s, because only the completeness
// of derived counters has changed since.
func (s *Schema) IsCurrent(version uint64) bool {
	if s.declaredIn == 0 {
		return version == s.Version
	}
	return version >= s.declaredIn && version <= s.Version
}

// findMetricDoc returns the entry of a metric of s in doc, which must be a result of s.doc.
func (s *Schema) findMetricDoc(doc *schemaDoc, t VertexType, m Metric) *metricDoc {
	v := slices.Index(s.vertices, s.vertexByID[t])
	i := slices.IndexFunc(s.Metrics(t), func(def *MetricDef) bool { return def.ID == m })
	return &doc.Vertices[v].Metrics[i]
}
