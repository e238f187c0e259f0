package datasource

import (
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
)

// missingTimeAmbiguities returns an ambiguity if the edges of a source would get the time of the import, although the
// schema counts their type by time. They would all count as recent.
func missingTimeAmbiguities(in Inspection, info Info) []string {
	hasOwnOrDefaultTime := func(m *Mapping) bool { return m.hasTime || m.usesDefaultTime() }
	hasTimeColumn := slices.ContainsFunc(info.parts, func(part sourcePart) bool { return part.timeRole != "" })
	isDatedFile := info.ByType && (hasTimeColumn || info.DefaultTime != 0)
	if isDatedFile || slices.ContainsFunc(info.Mappings, hasOwnOrDefaultTime) {
		return nil
	}

	for _, edge := range in.edges {
		if user := findWindowOver(in.Schema, edge.Type); user != "" {
			return []string{fmt.Sprintf("the rows have no time, so %s would count all of them as new; "+
				"give a column the role time, or give all rows a time, as in %s",
				user, info.ids.syntax.setting("default-time", "2020-01-01"))}
		}
	}
	return nil
}

// findUserOfTime describes something whose answers change if the times of a type's edges are off by hours, or
// returns "".
func findUserOfTime(schema *graph.Schema, def *graph.EdgeTypeDef) string {
	switch {
	case def.TTL > 0:
		return "the ttl of " + def.Name
	case def.ConflictWindow > 0:
		return "the resolution of conflicts in " + def.Name
	}
	return findWindowOver(schema, def.Name)
}

// findWindowOver describes a ranking or a metric that counts the edges of a type by their time, or returns "".
func findWindowOver(schema *graph.Schema, edgeType string) string {
	for _, ranking := range schema.Rankings() {
		counts := slices.ContainsFunc(ranking.Edges, func(def *graph.EdgeTypeDef) bool { return def.Name == edgeType })
		if counts && ranking.HasWindow() {
			return "the ranking " + ranking.Name
		}
	}

	for _, d := range schema.DerivedCounters() {
		if d.Sum != 0 && d.SumName == edgeType && d.Periods != nil {
			def, _ := schema.MetricByID(d.Vertex, d.Metric)
			return "the periods of the metric " + def.Name
		}
	}
	return ""
}
