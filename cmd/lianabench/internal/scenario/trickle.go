package scenario

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// trickleConfig holds the flags of the trickle command.
type trickleConfig struct {
	harness.Config
	likes int
	slow  measure.Load
	cycle time.Duration
}

func newTrickleCommand() *cobra.Command {
	var c trickleConfig
	cmd := &cobra.Command{
		Use:   "trickle",
		Short: "Measure the bytes that flushes and compactions write per like at a low rate",
		Long: `Add likes slowly to a loaded store, and count the bytes that flushes and
compactions write meanwhile. Filling a memtable at that rate takes hours, so most
of the cost may come after the run. The command therefore continues at full speed
until a compaction has finished, and charges each byte of the slow likes with the
write amplification of that period. The result is the sum of both parts.`,
		Example: `  lianabench trickle --duration 10m`,
	}

	bind(cmd, &c.Config, nil, c.check, c.run)
	f := cmd.Flags()
	f.IntVar(&c.likes, "likes", 3_000_000, "number of likes to bulk load first")
	f.StringVar(&c.StoreDir, "store-dir", "", storeDirUsage)
	f.Float64Var(&c.slow.Rate, "rate", 80, "likes per second")
	f.DurationVar(&c.slow.Duration, "duration", 3*time.Minute, "how long to write at --rate")
	f.DurationVar(&c.cycle, "cycle", 10*time.Minute, "time limit for writing at full speed")
	return cmd
}

func (c *trickleConfig) check() error {
	if c.likes < 1000 || c.slow.Rate <= 0 || c.slow.Duration <= 0 || c.cycle <= 0 {
		return errors.New("--likes must be at least 1000, and --rate, --duration and --cycle must be positive")
	}
	return nil
}

// storeMetrics is the result of target.StoreMetrics.
type storeMetrics = map[string]map[string]float64

func (c *trickleConfig) run(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	mix, err := workload.NewMix("write", c.Seed, c.likes/workload.LikesPerUser, min(c.likes, 1_000_000), ids)
	if err != nil {
		return err
	}

	s, err := h.StartLoaded(ctx, "liana", datasetOf(mix), false)
	if err != nil {
		return err
	}

	pool, err := harness.NewPool(ctx, s, mix, 256, 0, 0)
	if err != nil {
		return err
	}
	defer func() { _ = pool.Close() }()

	var live atomic.Int64
	defer h.Progress.Track("adding likes", &live, 0)()

	write := func(load measure.Load) (storeMetrics, error) {
		load.Progress = &live
		if _, err := measure.Run(ctx, load, pool.Workers); err != nil {
			return nil, err
		}
		measure.WaitIdle(s.PIDs(), harness.IdleTimeout)
		return target.StoreMetrics(ctx, s.Server)
	}

	start, err := write(measure.Load{Duration: time.Minute, Count: 1})
	if err != nil {
		return err
	}

	slow, err := write(c.slow)
	// A shard buffers its changes before it writes them to the store, so a short run may have written none yet.
	for end := time.Now().Add(harness.IdleTimeout); err == nil && time.Now().Before(end) &&
		slow["state"]["written_bytes_total"] == start["state"]["written_bytes_total"]; {
		time.Sleep(100 * time.Millisecond)
		slow, err = target.StoreMetrics(ctx, s.Server)
	}

	fast := slow
	likes := float64(max(live.Load()-1, 1))
	// A compaction that only finishes the work of the slow period does not complete a cycle.
	complete := func() bool {
		return fast["state"]["compacted_bytes_total"] > slow["state"]["compacted_bytes_total"] &&
			fast["state"]["flushes_total"] > slow["state"]["flushes_total"]+1
	}
	for end := time.Now().Add(c.cycle); err == nil && !complete() && time.Now().Before(end); {
		fast, err = write(measure.Load{Duration: min(c.cycle, 5*time.Second)})
	}
	if err != nil {
		return err
	}

	if !complete() {
		h.Notef("No compaction finished at full speed, so the result is too low. Raise --cycle.")
	}
	recordTrickle(h, likes, start, slow, fast)
	return nil
}

// recordTrickle reports the cost of the likes that were written between the readings start and slow.
func recordTrickle(h *harness.Harness, likes float64, start, slow, fast storeMetrics) {
	total := 0.0
	for _, store := range slices.Sorted(maps.Keys(start)) {
		between := func(a, b storeMetrics) (logical, physical float64) {
			delta := func(name string) float64 { return b[store][name] - a[store][name] }
			return delta("written_bytes_total"), delta("flushed_bytes_total") + delta("compacted_bytes_total")
		}
		logical, physical := between(start, slow)
		fastLogical, fastPhysical := between(slow, fast)
		amplification := fastPhysical / max(fastLogical, 1)
		h.Record(store+" store: flushed and compacted at the low rate", "bytes per like", physical/likes)
		h.Record(store+" store: logical writes at the low rate", "bytes per like", logical/likes)
		h.Record(store+" store: write amplification at full speed", "ratio", amplification)
		total += (physical + logical*amplification) / likes
	}
	h.Record("flushes and compactions, including deferred ones", "bytes per like", total)
}
