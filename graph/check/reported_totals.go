package check

import (
	"context"
	"maps"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
)

// reportedTotals compares the totals that a replica reports to clients with the rows that a scan has read. A nil value
// ignores all rows.
type reportedTotals struct {
	reported, counted graph.Totals
	schema            *graph.Schema
	now               int64 // of the view
	recount           func()
}

// acquire returns a view of r, and remembers the totals that r reports for it.
func (s *scan) acquire(ctx context.Context, r *Replica) (*view.View, error) {
	if r.AcquireTotals == nil {
		return r.Acquire()
	}

	v, totals, err := r.AcquireTotals(ctx)
	if totals != nil {
		s.reported[v.Shard] = &reportedTotals{reported: *totals, schema: v.Schema, now: v.Now, recount: r.Recount}
	}
	return v, err
}

func (t *reportedTotals) addEdges(counted codec.EdgeCounts) {
	for i := 0; t != nil && i < len(counted); i++ {
		t.counted.Replace(graph.EdgeTotal(counted[i].Type), 0, int64(counted[i].Edges[graph.Out]))
	}
}

func (t *reportedTotals) addMetrics(row *view.StoredRow) {
	if t != nil && row.Owner.Type <= graph.MaxTypeID {
		// The scan reports a malformed row.
		_, _ = codec.AddMetrics(&t.counted, t.schema, row.Owner.Type, row.Value, t.now)
	}
}

// wrong returns the names of the totals that differ.
func (t *reportedTotals) wrong() (names []string) {
	compare := func(id graph.TotalID, name string) {
		if t.reported.Get(id) != t.counted.Get(id) {
			names = append(names, name)
		}
	}

	for _, def := range t.schema.EdgeTypes() {
		compare(graph.EdgeTotal(def.ID), def.Name+variantSuffix(t.schema, def.ID))
	}
	for _, v := range t.schema.VertexTypes() {
		for _, m := range t.schema.Metrics(v.ID) {
			compare(graph.MetricTotal(v.ID, m.ID), v.Name+"."+m.Name)
		}
	}
	return names
}

// verifyReportedTotals makes each replica with wrong totals compute them again. That changes no data, so it needs no
// repair. Damaged rows also make the totals differ, so they are a fault of their own only if there is no other.
func (s *scan) verifyReportedTotals() {
	isIntact := s.report.Faults == 0
	for _, shard := range slices.Sorted(maps.Keys(s.reported)) {
		names := s.reported[shard].wrong()
		if len(names) == 0 {
			continue
		}

		s.reported[shard].recount()
		if isIntact {
			s.report.Faultf("shard %d: the totals of %q did not match the data, and are being computed again",
				shard, names)
		}
	}
}
