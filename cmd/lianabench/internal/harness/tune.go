package harness

import (
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// tune gives the client of an SQL database the pool size with the highest throughput in repeated trials. If the
// configuration sets a size, tune applies that size and runs no trial.
func (h *Harness) tune(ctx context.Context, c *Comparison, e *Entry) error {
	pooler, ok := e.System.Server.(target.Pooler)
	if !ok || h.Config.Mix == "counters" { // Each caller of that workload has its own connection.
		return nil
	}
	if h.Config.Mix == "timeline" { // Its comparisons share one pool, whose statements are already prepared.
		return nil
	}
	if h.Config.PoolSize > 0 {
		return pooler.SetPoolSize(h.Config.PoolSize)
	}

	sizes := pooler.PoolSizes()
	for i := range sizes {
		sizes[i] = min(sizes[i], e.Callers)
	}
	return h.chooseFastest(ctx, c, e, pooler, slices.Compact(sizes))
}

// trials is the number of times that each pool size is tried.
const trials = 5

// trialLoad returns the load of one trial, given that of a round.
func trialLoad(measured measure.Load) measure.Load {
	duration := min(measured.Duration/10, time.Second)
	if measured.Count > 0 { // The trials of a size share a tenth of a round's calls.
		const parts = 10 * trials
		count := (measured.Count + parts - 1) / parts
		return measure.Load{Warmup: duration / (3 * trials), Duration: duration, Count: count}
	}

	// A tenth of a short round is too short to tell two sizes apart. The warm-up is long, because a large pool
	// needs time to connect and to prepare its statements.
	duration = max(duration, min(measured.Duration/2, 500*time.Millisecond))
	return measure.Load{Warmup: duration, Duration: duration}
}

// chooseFastest applies the pool size that has the highest median throughput. The sizes take turns, so neither a
// stall nor a drift in the machine's speed can select a slow one.
func (h *Harness) chooseFastest(ctx context.Context, c *Comparison, e *Entry, pooler target.Pooler, sizes []int) error {
	rates := make([][]float64, len(sizes))
	for range trials {
		for i, size := range sizes {
			if err := pooler.SetPoolSize(size); err != nil {
				return err
			}
			r, err := measure.Run(ctx, trialLoad(c.Load), e.Pool.Workers)
			if err != nil {
				return err
			}

			e.issued += r.Issued
			rates[i] = append(rates[i], r.Rate())
		}
	}

	medians := make([]float64, len(sizes))
	for i, size := range sizes {
		medians[i] = measure.SpreadOf(rates[i]).Median
		h.Progress.Logf("%s · pool of %d: %s %s/s", e.Label, size, report.Number(medians[i]), c.Unit)
	}
	return pooler.SetPoolSize(sizes[slices.Index(medians, slices.Max(medians))])
}
