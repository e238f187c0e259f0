package check

import (
	"fmt"
	"strings"

	"github.com/lianadb/liana/graph"
)

// MaxFindings is the maximum number of fault descriptions in a Report.
const MaxFindings = 1000

// Progress is the amount of data that a check has read so far.
type Progress struct {
	Lists, Edges uint64
	ListsTotal   uint64 // estimated
	Step         string // what a check of the cluster is doing, for people
}

// A Report is the result of a check.
type Report struct {
	// Lists, Edges and Counters count what was read. Forward and inverse edges count separately.
	Lists, Edges, Counters uint64
	// Skipped counts the items that could not be verified because they kept changing, are waiting for
	// an update from another shard, or depend on data on another node.
	Skipped uint64
	// CrossNode counts the edges that were skipped because their forward or inverse copy is on another node.
	CrossNode uint64

	Faults   uint64
	Findings []string // descriptions of the first MaxFindings faults
	Repairs  Repairs
	// Repairable counts the faults of the kinds that a recovery can leave, all of which have a repair. Only a check of
	// a single node sets it.
	Repairable uint64
	// StaleTotals counts the faults in the combined edge totals of split shards that a recovery has affected.
	// A running cluster finds them only if one node has all those shards. Only a check of a single node sets it.
	StaleTotals uint64

	// RepairedFaults counts the faults that were repaired, and Repaired describes them. They are not
	// included in Faults.
	RepairedFaults uint64
	Repaired       []string
}

// Faultf records a fault with a formatted description.
func (r *Report) Faultf(format string, args ...any) {
	r.Faults++
	if len(r.Findings) < MaxFindings {
		r.Findings = append(r.Findings, fmt.Sprintf(format, args...))
	}
}

func (r *Report) repairableFaultf(format string, args ...any) {
	r.Repairable++
	r.Faultf(format, args...)
}

func edgeTypeName(s *graph.Schema, t graph.EdgeType) string {
	if def, ok := s.EdgeTypeByID(t); ok {
		return def.Name
	}
	return fmt.Sprintf("#%d", t)
}

func metricName(s *graph.Schema, t graph.VertexType, m graph.Metric) string {
	if def, ok := s.MetricByID(t, m); ok {
		return def.Name
	}
	return fmt.Sprintf("#%d", m)
}

func directionName(d graph.Direction) string {
	return [...]string{"outgoing", "incoming", "hidden outgoing", "hidden incoming"}[min(d, graph.HiddenIn)]
}

func listName(s *graph.Schema, l graph.ListKey) string {
	name := fmt.Sprintf("list of %s %s edges of %s",
		directionName(l.Dir), edgeTypeName(s, l.Type), s.DescribeVertex(l.Vertex))
	if l.IsInverse() {
		return name // The vertex is the destination.
	}
	return name + variantSuffix(s, l.Type)
}

// variantSuffix names the destination type if the edge type has several.
func variantSuffix(s *graph.Schema, t graph.EdgeType) string {
	if to := s.VariantLabel(graph.ListKey{Type: t, Dir: graph.Out}); to != "" {
		return " (to " + to + ")"
	}
	return ""
}

// describeTotals describes the errors in the stored number of edges of type t. deltas holds, for
// each edge direction, the counted number minus the stored number.
func describeTotals(s *graph.Schema, t graph.EdgeType, deltas [4]int64) string {
	var parts []string
	for dir, delta := range deltas {
		if delta == 0 {
			continue
		}
		how := "low"
		if delta < 0 {
			how = "high"
			delta = -delta
		}
		parts = append(parts, fmt.Sprintf("the stored total of %s %s edges%s is too %s by %d",
			directionName(graph.Direction(dir)), edgeTypeName(s, t), variantSuffix(s, t), how, delta))
	}
	return strings.Join(parts, "; ")
}
