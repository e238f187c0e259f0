package graph

import (
	"cmp"
	"math"
	"slices"
)

// probe returns a successor of s that treats the selected types and metrics as dropped, or nil if there are none. It
// serves only to search the shards for their data.
func (s *Schema) probe(isSelected func(declaration) bool) *Schema {
	doc := s.doc()
	doc.Version++
	doc.Retired = slices.Clone(doc.Retired)

	for _, d := range s.declarations() {
		if isSelected(d) {
			doc.Retired = append(doc.Retired, retiredName{declaration: d, Version: doc.Version, Dropped: true})
		}
	}

	if len(doc.Retired) == len(s.retired) {
		return nil
	}
	return doc.mustBuild()
}

// UncoveredData describes the rules of s that would not hold for the data that was stored under old, the previous
// version. A shard applies rules only to writes. The probe finds that data, and is nil if there are no such rules.
func (s *Schema) UncoveredData(old *Schema) (gaps []string, probe *Schema) {
	affected := map[typeKey]bool{}
	for _, d := range s.declarations() {
		var found []string
		if before := old.edgeByID[EdgeType(d.ID)]; d.Kind == kindEdge && before != nil {
			found = uncoveredEdges(before, s.edgeByID[before.ID])
		}
		if before, ok := old.MetricByID(d.Vertex, Metric(d.ID)); d.Kind == kindMetric && ok {
			if m, _ := s.MetricByID(d.Vertex, before.ID); m.Min > before.Min || m.Max < before.Max {
				found = []string{"stored values of " + s.describe(d) + " stay outside the new min and max"}
			}
		}

		for _, gap := range found {
			affected[d.typeKey] = true
			if !slices.Contains(gaps, gap) { // The variants of an edge type share their options.
				gaps = append(gaps, gap)
			}
		}
	}
	return gaps, old.probe(func(d declaration) bool { return affected[d.typeKey] })
}

func uncoveredEdges(old, e *EdgeTypeDef) (gaps []string) {
	edges := "stored " + e.Name + " edges"
	if e.TTL != old.TTL {
		gaps = append(gaps, edges+" keep their expiry or stay forever, because ttl affects only later writes")
	}
	if e.MaxOutDegree != 0 && e.MaxOutDegree < cmp.Or(old.MaxOutDegree, math.MaxUint64) {
		gaps = append(gaps, edges+" stay even if they exceed the new max_out_degree")
	}

	wasRestricted := old.Labels == NoLabels || len(old.AllowedLabels) > 0
	if len(e.AllowedLabels) > 0 && (!wasRestricted || e.IndexUnknownLabel(old.AllowedLabels, nil) >= 0) {
		gaps = append(gaps, edges+" keep the labels that allowed_labels omits")
	}

	switch {
	case e.ConflictWindow > old.ConflictWindow:
		gaps = append(gaps, "a late add can still undo an earlier delete of a "+e.Name+" edge, "+
			"because the new conflicts window covers only later deletes")
	case e.ConflictWindow == 0 && old.ConflictWindow != 0:
		gaps = append(gaps, "without conflicts, a late add undoes the remembered delete of a "+e.Name+" edge")
	}
	return gaps
}
