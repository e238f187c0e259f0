package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/snapshot"
)

// The shards enforce graph.MaxSummand only for writes, so a new sum needs a search of the values that are already
// stored. The search includes the vertices without owners, because a later edge would add their values unchecked.

// summandSearchTimeout limits that search, so that a large cluster can still add a sum within one call.
const summandSearchTimeout = 10 * time.Second

// checkSummands returns an error if next, the successor of current, adds a sum of a metric that has a value beyond
// graph.MaxSummand. If it cannot search all values, it returns a reason to ask for confirmation instead.
func (s *adminService) checkSummands(ctx context.Context, current, next *graph.Schema) (reason string, _ error) {
	// A metric maps to true if its periods are summed too.
	summed := map[graph.CounterRef]bool{}
	for _, d := range next.DerivedAddedSince(current) {
		over, _ := next.EdgeTypeByID(d.Over)
		if _, mayHaveValues := current.MetricByID(over.To, d.SumMetric); mayHaveValues {
			metric := graph.CounterRef{Vertex: graph.Vertex{Type: over.To}, Metric: d.SumMetric}
			summed[metric] = summed[metric] || d.Periods != nil
		}
	}
	if len(summed) == 0 {
		return "", nil
	}

	found, err := s.findCounter(ctx, func(c graph.CounterValue) bool {
		if -graph.MaxSummand <= c.Value && c.Value <= graph.MaxSummand {
			return false
		}
		ref := c.Counter
		withPeriods, ok := summed[graph.CounterRef{Vertex: graph.Vertex{Type: ref.Vertex.Type}, Metric: ref.Metric}]
		return ok && (ref.Period == 0 || withPeriods)
	})
	switch {
	case found != nil:
		return "", s.largeSummandError(ctx, current, *found)
	case err != nil:
		return fmt.Sprintf("not all stored values could be searched for one beyond ±%d, "+
			"which would make a new sum wrap around", int64(graph.MaxSummand)), nil
	}
	return "", nil
}

// findCounter returns the first counter of the cluster that matches, or nil.
func (s *adminService) findCounter(
	ctx context.Context, matches func(graph.CounterValue) bool,
) (found *graph.CounterValue, _ error) {
	timeout := summandSearchTimeout
	if end, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(end)/3)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	end, err := s.startScan()
	if err != nil {
		return nil, err
	}
	defer end()

	err = s.backup.Export(ctx, snapshot.ExportQuery{Counters: true}, func(part snapshot.ExportPage, _ float64) error {
		if i := slices.IndexFunc(part.Counters, matches); i >= 0 {
			found = new(part.Counters[i])
			return errCounterFound
		}
		return nil
	})
	if found != nil {
		return found, nil
	}
	return nil, err
}

// errCounterFound ends the export of findCounter.
var errCounterFound = errors.New("the counter has been found")

func (s *adminService) largeSummandError(ctx context.Context, current *graph.Schema, c graph.CounterValue) error {
	enc := s.ids.encoder(s.ids.codec(), 1)
	vertex := enc.vertex(c.Counter.Vertex)
	if err := enc.flush(ctx); err != nil {
		return err
	}

	def, _ := current.MetricByID(c.Counter.Vertex.Type, c.Counter.Metric)
	place := "total"
	if c.Counter.Period != 0 {
		place = fmt.Sprintf("period of %v", c.Counter.Period)
	}
	return fmt.Errorf("%w: cannot sum the metric %s of %q, because its %s is %d, which is beyond ±%d; "+
		"correct or delete that counter first (see `liana counter delete`)",
		graph.ErrSchema, def.Name, vertex.Type+":"+vertex.Id, place, c.Value, int64(graph.MaxSummand))
}
