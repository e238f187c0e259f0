package graph

import (
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"regexp"
	"slices"
	"time"
)

// This file has the rules for what a user adds to a schema or changes in it. They never apply to a stored schema, which
// an earlier release may have accepted. A rule can therefore become stricter, provided that the rest of the code still
// handles a definition that breaks it. Add a new rule at the end of its function, where it cannot hide another.

// Limits of new definitions.
const (
	maxTypes         = 1024
	maxNameSize      = 63
	maxDestinations  = 16 // per edge type; a read of a whole list visits each destination type
	maxDuration      = 3650 * day
	maxAllowedLabels = 256
	// maxWeights limits the cost of a sum, which reads the label index once for each label.
	maxWeights = 32
	// maxWeight lets a sum include 500 billion edges with MaxLabels labels each before it can overflow.
	maxWeight = 1_000_000
)

// CheckRules returns an error if s must not be the first schema of a new cluster. The error wraps ErrSchema.
func (s *Schema) CheckRules() error { return s.checkRules(new(Schema)) }

// checkRules checks the definitions of s, the successor of old. It accepts one that breaks a rule only if old has the
// same definition with the same fault.
func (s *Schema) checkRules(old *Schema) error {
	stored := maps.Collect(old.violations())
	for v, err := range s.violations() {
		if stored[v] == nil {
			return err
		}
	}
	return nil
}

// A violation identifies a definition and the first rule that it breaks.
type violation struct{ definition, message string }

func (s *Schema) violations() iter.Seq2[violation, error] {
	return func(yield func(violation, error) bool) {
		report := func(definition any, err error) bool {
			if err == nil {
				return true
			}
			text, _ := json.Marshal(definition) // Every part of a schemaDoc has an encoding.
			return yield(violation{string(text), err.Error()}, err)
		}

		doc := s.doc()
		for _, v := range doc.Vertices {
			if !report(v.Name, validateName("vertices["+v.Name+"].name", v.Name)) {
				return
			}
		}
		for _, e := range doc.Edges {
			if !report(e, checkEdgeType(s.edgeByName[e.Name])) {
				return
			}
		}
		for _, v := range doc.Vertices {
			for _, m := range v.Metrics {
				if !report(m, s.checkMetric(s.vertexByName[v.Name], m)) {
					return
				}
			}
		}
		for _, d := range s.rankings {
			if !report(d.doc, checkRanking(d)) {
				return
			}
		}
	}
}

func checkEdgeType(e *EdgeTypeDef) error {
	path := "edges[" + e.Name + "]"
	if err := validateName(path+".name", e.Name); err != nil {
		return err
	}
	if e.Inverse != "" {
		if err := validateName(path+".inverse", e.Inverse); err != nil {
			return err
		}
	}

	switch {
	case e.Symmetric && e.MaxOutDegree != 0:
		return schemaErrorf(
			"%s.max_out_degree: a symmetric edge type cannot have a limit, because its edges have no direction", path)
	case e.Labels == NoLabels && len(e.AllowedLabels) > 0:
		return schemaErrorf("%s.allowed_labels: requires `labels: one` or `labels: many`", path)
	case len(e.AllowedLabels) > maxAllowedLabels:
		return schemaErrorf("%s.allowed_labels: has %d labels (allowed: at most %d)",
			path, len(e.AllowedLabels), maxAllowedLabels)
	case e.ConflictWindow != 0 && (e.Labels == ManyLabels || e.MaxOutDegree != 0):
		return schemaErrorf("%s.conflicts: cannot be combined with `labels: many` or max_out_degree, "+
			"because their results depend on the order of the writes", path)
	}

	for i, label := range e.AllowedLabels {
		if err := ValidateLabel(path+".allowed_labels", label); err != nil {
			return schemaErrorf("%v", err)
		}
		if slices.Contains(e.AllowedLabels[:i], label) {
			return schemaErrorf("%s.allowed_labels: %q appears twice; list each label once", path, label)
		}
	}

	if err := checkDuration(path+".ttl", e.TTL, time.Second); err != nil {
		return err
	}
	return checkDuration(path+".conflicts.by_time", e.ConflictWindow, time.Minute)
}

func (s *Schema) checkMetric(v *VertexTypeDef, doc metricDoc) error {
	path := fmt.Sprintf("vertices[%s].metrics[%s]", v.Name, doc.Name)
	if err := validateName(path+".name", doc.Name); err != nil {
		return err
	}

	m, _ := s.Metric(v.ID, doc.Name)
	switch {
	case m.Derived && (m.HasMin() || m.HasMax()):
		return schemaErrorf("%s: a derived metric cannot have min or max", path)
	case m.Min > 0 || m.Max < 0:
		return schemaErrorf("%s: min must be at most 0 and max at least 0, because counters start at 0", path)
	}

	if err := checkPeriods(path+".periods", m.Periods); err != nil {
		return err
	}
	if !m.Derived {
		return nil
	}
	return s.checkDerived(path+".derived", m, doc.Derived)
}

// checkPeriods accepts nil.
func checkPeriods(path string, ps *Periods) error {
	if ps == nil {
		return nil
	}

	if ps.Step%time.Hour != 0 || ps.Step > maxStep {
		return schemaErrorf("%s.step: %s is out of range (allowed: whole hours from 1h to %s)",
			path, formatDuration(ps.Step), formatDuration(maxStep))
	}
	if err := checkDuration(path+".keep", ps.Keep, ps.Step); err != nil {
		return err
	}
	if n := ps.Keep / ps.Step; n > MaxPeriods {
		return schemaErrorf("%s.keep: %s has %d periods (allowed: at most %d); shorten keep or lengthen step",
			path, formatDuration(ps.Keep), n, MaxPeriods)
	}

	switch {
	case ps.Zone == nil || ps.FollowsZone():
	case ps.Step != time.Hour:
		return schemaErrorf("%s.step: %s does not fit days of 23 or 25 hours (allowed with time_zone: 1h or whole "+
			"days); change the step, or use utc_offset", path, formatDuration(ps.Step))
	case !ps.Divides(ps.Days()):
		return schemaErrorf("%s.step: the clocks of %s change by a part of an hour; use whole days, or use utc_offset",
			path, ps.Zone.Name)
	}
	return nil
}

func (s *Schema) checkDerived(path string, m *MetricDef, doc *derivedDoc) error {
	sum := s.edgeByName[doc.Sum]
	if sum == nil {
		return nil // The counter sums a metric.
	}

	if err := doc.Weights.validate(path+".weights", sum); err != nil {
		return err
	}
	if m.Periods != nil && doc.Weights != nil && sum.Labels == ManyLabels {
		return schemaErrorf("%s.weights: cannot be combined with periods: %s", path, sum.SharedTimeMessage())
	}

	for _, owned := range s.edgeByName[doc.Over].variants {
		if _, isMetric := s.Metric(owned.To, doc.Sum); isMetric {
			return schemaErrorf("%s.sum: %q is both an edge type and a metric of %s; rename one of them",
				path, doc.Sum, s.VertexTypeName(owned.To))
		}
	}
	return nil
}

func checkRanking(d *RankingDef) error {
	path := "rankings[" + d.Name + "]"
	if err := validateName(path+".name", d.Name); err != nil {
		return err
	}

	if ps := d.Periods; ps != nil && (d.Window > ps.Keep || d.Window%ps.Step != 0) {
		return schemaErrorf("%s.window: %s does not fit the periods of %q (allowed: a multiple of %s, up to %s)",
			path, d.doc.Window, d.doc.Metric, formatDuration(ps.Step), formatDuration(ps.Keep))
	}
	if d.Metric != 0 {
		return checkRankedDays(path, d)
	}

	if err := checkDuration(path+".window", d.Window, time.Minute); err != nil {
		return err
	}
	if err := d.Weights.validate(path+".weights", d.Edges[0]); err != nil {
		return err
	}
	if d.weighsSharedTimes() {
		return schemaErrorf("%s.window: cannot be combined with weights: %s", path, d.Edges[0].SharedTimeMessage())
	}
	return nil
}

// checkRankedDays checks that the metric of a ranking has the days of its window, if that consists of days.
func checkRankedDays(path string, d *RankingDef) error {
	if d.days == nil {
		return nil
	}

	ps := d.Periods
	if !ps.Divides(*d.days) {
		return schemaErrorf("%s.window: the days of %s do not consist of whole periods of %q; give the metric a "+
			"step of 1d and that time zone", path, d.days.ZoneName(), d.doc.Metric)
	}

	reach := d.Window
	if d.named != nil {
		reach = d.named.reach
	}
	if d.days.FollowsZone() && !ps.FollowsZone() { // The days may be longer than 24 hours.
		reach += day
	}
	if ps.Keep < reach {
		return schemaErrorf("%s.window: %s needs periods that %q does not keep; raise its periods.keep to %s",
			path, d.doc.Window, d.doc.Metric, formatDuration(reach))
	}
	return nil
}

// checkDuration accepts 0, which stands for an omitted option.
func checkDuration(path string, d, shortest time.Duration) error {
	if d != 0 && (d < shortest || d > maxDuration) {
		return schemaErrorf("%s: invalid duration %q (allowed: %s to %s)",
			path, formatDuration(d), formatDuration(shortest), formatDuration(maxDuration))
	}
	return nil
}

// validate checks weights for the edges of type def.
func (w Weights) validate(path string, def *EdgeTypeDef) error {
	switch lowest, highest := w.Bounds(); {
	case w == nil:
		return nil
	case def.Labels == NoLabels:
		return schemaErrorf("%s: edge type %q has no labels; add `labels: one` or `labels: many` to it", path, def.Name)
	case len(w) > maxWeights:
		return schemaErrorf("%s: has %d labels (allowed: at most %d)", path, len(w), maxWeights)
	case lowest == 0 && highest == 0:
		return schemaErrorf("%s: give a label a weight other than 0, or omit weights to count every edge once", path)
	}

	for _, label := range slices.Sorted(maps.Keys(w)) {
		if err := ValidateLabel(path, label); err != nil {
			return schemaErrorf("%v", err)
		}
		if def.IndexUnknownLabel([]string{label}, nil) >= 0 {
			return schemaErrorf("%s: %q is not in the allowed_labels of %q; add it there, or remove its weight",
				path, label, def.Name)
		}
		if weight := w[label]; weight < -maxWeight || weight > maxWeight {
			return schemaErrorf("%s: the weight %d of %q is out of range (allowed: %d to %d)",
				path, weight, label, -maxWeight, maxWeight)
		}
	}
	return nil
}

var validName = regexp.MustCompile(`^[a-z][a-z0-9_]*$`)

func validateName(path, name string) error {
	if len(name) > maxNameSize || !validName.MatchString(name) {
		return schemaErrorf("%s: must start with a letter and consist of at most %d characters from a-z, 0-9 and _",
			path, maxNameSize)
	}
	return nil
}

// validateSize checks the numbers of definitions in a schema file. It runs before the schema is built, whose cost
// depends on them, so it exempts nothing. These limits can rise but never fall.
func (doc *schemaDoc) validateSize() error {
	if len(doc.Vertices) == 0 || len(doc.Edges) == 0 {
		return schemaErrorf("declare at least one type under vertices and one under edges")
	}

	variants := 0
	for _, e := range doc.Edges {
		if len(e.To) == 0 || len(e.To) > maxDestinations {
			return schemaErrorf("edges[%s].to: has %d vertex types (allowed: 1 to %d)",
				e.Name, len(e.To), maxDestinations)
		}
		variants += len(e.To)
	}
	if len(doc.Vertices) > maxTypes || variants > maxTypes {
		return schemaErrorf("too many types (allowed: at most %d vertex types and as many edge types; "+
			"an edge type counts once for each of its destination types)", maxTypes)
	}

	for _, v := range doc.Vertices {
		if len(v.Metrics) > maxMetrics {
			return schemaErrorf("vertices[%s].metrics: has %d metrics (allowed: at most %d)",
				v.Name, len(v.Metrics), maxMetrics)
		}
	}
	return nil
}
