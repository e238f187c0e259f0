package scenario

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

const (
	// screenedViewers is the number of pages that every query reads. An unsuitable query is too slow for more.
	screenedViewers = 8
	// hopelessFactor is the multiple of the lowest CPU time above which a screened query gets no trials.
	hopelessFactor = 3
	// queryTrials is the number of trials of each other query. A trial lasts half a round.
	queryTrials = 3
)

// cheapestQuery returns the query with the lowest median of CPU time in alternating trials. It reports the times of
// all queries.
func (c *timelineConfig) cheapestQuery(
	ctx context.Context, h *harness.Harness, comparison string, s *timelineSystem, viewers viewerGroup,
) (target.TimelineQuery, error) {
	record := func(step string, query target.TimelineQuery, costs ...float64) {
		h.Record(fmt.Sprintf("%s: %s of %s (%s)", comparison, step, s.Name(), query.Name), "server µs/call", costs...)
	}

	screened, err := screenQueries(ctx, s, viewers[:min(len(viewers), screenedViewers)])
	if err != nil {
		return target.TimelineQuery{}, err
	}

	var candidates []target.TimelineQuery
	for i, query := range s.queries {
		if screened[i] > hopelessFactor*slices.Min(screened) {
			record("screening", query, screened[i])
		} else {
			candidates = append(candidates, query)
		}
	}

	costs := make([][]float64, len(candidates))
	for range queryTrials {
		for i, query := range candidates {
			before := s.cpuMicros()
			r, err := measure.Run(ctx, measure.Load{Duration: c.duration / 2}, viewers.readers(query, c.callers))
			if err == nil {
				err = r.FirstError
			}
			if err != nil {
				return query, err
			}
			costs[i] = append(costs[i], (s.cpuMicros()-before)/float64(max(r.Issued, 1)))
		}
	}

	medians := make([]float64, len(candidates))
	for i, query := range candidates {
		medians[i] = measure.SpreadOf(costs[i]).Median
		record("trials", query, costs[i]...)
	}
	return candidates[slices.Index(medians, slices.Min(medians))], nil
}

// screenQueries checks each query of s, and returns its CPU time per page in microseconds. It takes the second of two
// passes, because the first also opens connections, prepares the statement and fills the caches.
func screenQueries(ctx context.Context, s *timelineSystem, viewers viewerGroup) ([]float64, error) {
	var costs []float64
	for _, query := range s.queries {
		if err := viewers.check(ctx, query); err != nil {
			return nil, err
		}

		before := s.cpuMicros()
		if err := viewers.check(ctx, query); err != nil {
			return nil, err
		}
		costs = append(costs, (s.cpuMicros()-before)/float64(len(viewers)))
	}
	return costs, nil
}

// cpuMicros returns the CPU time that the system has used so far, in microseconds.
func (s *timelineSystem) cpuMicros() float64 {
	return measure.UsageOf(s.PIDs()...).CPU.Seconds() * 1e6
}
