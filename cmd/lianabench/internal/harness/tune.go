package harness

import (
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// tune gives the client of another database the settings with the highest throughput in short trials. If the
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

// chooseFastest tries each value of a setting, and then applies the one with the highest throughput.
func chooseFastest[T any](ctx context.Context, t tuner, setting string, values []T, apply func(T) error) error {
	measured := t.comparison.Load
	duration := min(measured.Duration/10, time.Second)
	if measured.Count == 0 { // A tenth of a short round is too short to tell two settings apart.
		duration = max(duration, min(measured.Duration/2, 500*time.Millisecond))
	}
	load := measure.Load{Warmup: duration / 3, Duration: duration, Count: (measured.Count + 9) / 10}

	best := values[0]
	bestRate := 0.0
	for _, value := range values {
		if err := apply(value); err != nil {
			return err
		}
		r, err := measure.Run(ctx, load, t.entry.Pool.Workers)
		if err != nil {
			return err
		}

		t.harness.Progress.Logf("%s · %s of %v: %s %s/s",
			t.entry.Label, setting, value, report.Number(r.Rate()), t.comparison.Unit)
		t.entry.issued += r.Issued
		if r.Rate() > bestRate {
			best, bestRate = value, r.Rate()
		}
	}
	return apply(best)
}
