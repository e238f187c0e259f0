package harness

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
)

// events returns the system's totals since it started.
func (s *System) events(ctx context.Context) (report.Events, error) {
	usage := measure.UsageOf(s.PIDs()...)
	total := report.Events{DiskRead: float64(usage.DiskRead), DiskWritten: float64(usage.DiskWritten)}
	for _, node := range target.StorageNodes(s.Server) {
		sums, err := target.SumMetrics(ctx, node, []string{
			`liana_store_block_cache_hits_total{store="state"}`,
			`liana_store_block_cache_misses_total{store="state"}`,
			`liana_store_flushed_bytes_total{store="state"}`,
			`liana_store_compacted_bytes_total{store="state"}`,
		})
		if err != nil {
			return total, err
		}

		hits, misses, flushed, compacted := sums[0], sums[1], sums[2], sums[3]
		total.Blocks += hits + misses
		total.FileBlocks += misses
		total.Flushed += flushed
		total.Compacted += compacted
	}
	return total, nil
}

// withEventLog returns a source of the same likes that periodically logs what they have cost s. The log shows
// whether compactions level off as a store ages.
func (h *Harness) withEventLog(ctx context.Context, s *System, likes workload.Source) workload.Source {
	const period = 5_000_000
	return func(emit func(workload.Edge) error) error {
		previous, err := s.events(ctx)
		if err != nil {
			return err
		}

		n := 0
		return likes(func(e workload.Edge) error {
			n++
			if n%period != 0 {
				return emit(e)
			}

			current, err := s.events(ctx)
			if err != nil {
				return err
			}
			h.Progress.Logf("%s · likes %s to %s: %.0f bytes flushed, %.0f compacted and %.2f blocks used per like",
				s.Name(), report.Number(float64(n-period)), report.Number(float64(n)),
				(current.Flushed-previous.Flushed)/period, (current.Compacted-previous.Compacted)/period,
				(current.Blocks-previous.Blocks)/period)
			previous = current
			return emit(e)
		})
	}
}

// profileRound calls StartProfile for the last round of e, if its system is Liana and the configuration asks for
// profiles. It chooses the first storage node.
func (h *Harness) profileRound(ctx context.Context, c *Comparison, e *Entry, round int) (finish func() error) {
	nodes := target.StorageNodes(e.System.Server)
	if round < c.Rounds-1 || h.Config.ProfileDir == "" || len(nodes) == 0 {
		return func() error { return nil }
	}

	return h.StartProfile(ctx, c.Name+"-"+e.Label, nodes[0], c.Load)
}

// StartProfile profiles a Liana node during a load that is about to start, and saves the profile in
// Config.ProfileDir. finish waits until the profile is written.
func (h *Harness) StartProfile(
	ctx context.Context, name string, node target.Server, load measure.Load,
) (finish func() error) {
	file := strings.NewReplacer(" ", "-", "/", "-", ",", "").Replace(name + ".prof")
	save := func() error {
		if err := wait.Sleep(ctx, load.Warmup); err != nil {
			return err
		}
		profile, err := target.CPUProfile(ctx, node, min(load.Duration, maxProfileTime))
		if err != nil {
			return err
		}
		if err := os.MkdirAll(h.Config.ProfileDir, 0o755); err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(h.Config.ProfileDir, file), profile, 0o644)
	}

	done := make(chan error)
	go func() { done <- save() }()
	return func() error { return <-done }
}

// maxProfileTime limits a profile, because a round with a fixed number of calls can end early.
const maxProfileTime = 10 * time.Second
