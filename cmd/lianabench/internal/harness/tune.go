package harness

import (
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// tune gives the client of another database the settings with the highest throughput in repeated trials. If the
// configuration sets the pool size, tune applies that size and runs no trial.
func (h *Harness) tune(ctx context.Context, c *Comparison, e *Entry) error {
	pooler, ok := e.System.Server.(target.Pooler)
	if !ok || h.Config.Mix == "counters" { // Each caller of that workload has its own connection.
		return nil
	}
	if h.Config.PoolSize > 0 {
		return pooler.SetPoolSize(h.Config.PoolSize)
	}

	sizes := pooler.PoolSizes()
	for i := range sizes {
		sizes[i] = min(sizes[i], e.Callers)
	}
	t := tuner{h, c, e}
	if err := chooseFastest(ctx, t, "pool", slices.Compact(sizes), pooler.SetPoolSize); err != nil {
		return err
	}

	delayer, ok := e.System.Server.(target.FlushDelayer)
	if !ok {
		return nil
	}
	delays := []time.Duration{0, 20 * time.Microsecond, 100 * time.Microsecond}
	return chooseFastest(ctx, t, "flush delay", delays, delayer.SetFlushDelay)
}

// tuner runs the trials of one entry.
type tuner struct {
	harness    *Harness
	comparison *Comparison
	entry      *Entry
}

// trials is the number of times that each value of a setting is tried.
const trials = 5

// trialLoad returns the load of one trial.
func (t tuner) trialLoad() measure.Load {
	measured := t.comparison.Load
	duration := min(measured.Duration/10, time.Second)
	if measured.Count > 0 { // The trials of a value share a tenth of a round's calls.
		const parts = 10 * trials
		count := (measured.Count + parts - 1) / parts
		return measure.Load{Warmup: duration / (3 * trials), Duration: duration, Count: count}
	}

	// A tenth of a short round is too short to tell two settings apart. The warm-up is long, because a large pool
	// needs time to connect and to prepare its statements.
	duration = max(duration, min(measured.Duration/2, 500*time.Millisecond))
	return measure.Load{Warmup: duration, Duration: duration}
}

// chooseFastest applies the value of a setting that has the highest median throughput. The values take turns, so
// neither a stall nor a drift in the machine's speed can select a slow one.
func chooseFastest[T any](ctx context.Context, t tuner, setting string, values []T, apply func(T) error) error {
	rates := make([][]float64, len(values))
	for range trials {
		for i, value := range values {
			if err := apply(value); err != nil {
				return err
			}
			r, err := measure.Run(ctx, t.trialLoad(), t.entry.Pool.Workers)
			if err != nil {
				return err
			}

			t.entry.issued += r.Issued
			rates[i] = append(rates[i], r.Rate())
		}
	}

	medians := make([]float64, len(values))
	for i, value := range values {
		medians[i] = measure.SpreadOf(rates[i]).Median
		t.harness.Progress.Logf("%s · %s of %v: %s %s/s",
			t.entry.Label, setting, value, report.Number(medians[i]), t.comparison.Unit)
	}
	return apply(values[slices.Index(medians, slices.Max(medians))])
}
