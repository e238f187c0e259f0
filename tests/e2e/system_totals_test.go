package e2e

import (
	"context"
	"errors"
	"maps"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// totalName identifies the total of an edge type and a destination type, or that of a metric.
type totalName struct{ vertexType, edgeType, metric string }

// expectedTotals returns the totals of all clients, without their expiringCounters.
func (s *systemRun) expectedTotals() map[totalName]int64 {
	totals := map[totalName]int64{}
	for _, t := range s.schema.edgeTypes() {
		totals[totalName{vertexType: t.to, edgeType: t.name}] = 0
	}
	for _, m := range s.schema.metrics() {
		totals[totalName{vertexType: m.vertex, metric: m.name}] = 0
	}

	for n, value := range s.expectedData() {
		if count, isCounter := value.(int64); !isCounter {
			totals[totalName{vertexType: n.dst.kind, edgeType: n.name}]++
		} else if n.src.kind != "" {
			totals[totalName{vertexType: n.src.kind, metric: n.name}] += count
		}
	}
	for _, c := range s.clients {
		for n, value := range c.model.derivedCounters() {
			totals[totalName{vertexType: n.vertex.kind, metric: n.metric}] += value
		}
	}
	return totals
}

// checkTotals compares the totals of a node with the converged model.
func (s *systemRun) checkTotals(ctx context.Context, d *daemon) error {
	want := s.expectedTotals()
	for _, c := range s.clients {
		for _, n := range c.model.expiringCounters() {
			if n.key != "" {
				continue
			}

			got, err := d.readCounter(ctx, n, pb.ReadLevel_LINEARIZABLE) // The model forgets its value in a restore.
			if err != nil {
				return err
			}
			want[totalName{vertexType: n.vertex.kind, metric: n.metric}] += got.value
		}
	}

	got, err := d.readTotals(ctx)
	if err != nil {
		return err
	}
	return errors.Join(compareTotals(got, want), checkOneOf("number of totals", len(got), len(want)))
}

func (d *daemon) readTotals(ctx context.Context) (map[totalName]int64, error) {
	resp, err := d.graph.GetTotals(ctx, &pb.GetTotalsRequest{})
	totals := map[totalName]int64{}
	for _, e := range resp.GetEdges() {
		totals[totalName{vertexType: e.DstType, edgeType: e.Type}] += e.Count
	}
	for _, m := range resp.GetMetrics() {
		totals[totalName{vertexType: m.VertexType, metric: m.Metric}] += m.Sum
	}
	return totals, err
}

// compareTotals returns an error unless both maps have the same totals. A missing total counts as 0.
func compareTotals(got, want map[totalName]int64) (err error) {
	names := maps.Clone(got)
	maps.Copy(names, want)
	for n := range names {
		err = errors.Join(err, checkOneOf([]any{"the total of", n}, got[n], want[n]))
	}
	return err
}
