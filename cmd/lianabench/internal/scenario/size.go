package scenario

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// sizeConfig holds the flags of the size command.
type sizeConfig struct {
	harness.Config
	likes   int
	restart int
	shape   float64
	lists   bool
	budget  time.Duration
}

func newSizeCommand() *cobra.Command {
	var c sizeConfig
	cmd := &cobra.Command{
		Use:   "size",
		Short: "Measure disk usage per like, memory usage and restart time after kill -9",
		Long: `Load likes, compact the data and measure disk usage. The data has six likes per
user and ten per note, with uniform users and Zipf-distributed notes. With
--restart, continue loading, kill the server and time its recovery.`,
		Example: `  lianabench size --likes 5000000 --ids dense
  lianabench size --likes 1000000 --restart 2000000 --targets liana,redis-fsync,postgres`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ids, err := c.Validate()
			if err == nil && (c.likes < 1 || c.restart < 0 || c.shape <= 0) {
				err = errors.New("--likes and --shape must be positive, and --restart must not be negative")
			}
			if err != nil {
				return err
			}
			return harness.Run(&c.Config, "Liana benchmark: disk usage and restart time", cmd.OutOrStdout(),
				func(h *harness.Harness) error {
					for _, name := range c.Targets {
						if err := measureSize(cmd.Context(), h, name, &c, ids); err != nil {
							return err
						}
					}
					return nil
				})
		},
	}
	c.AddFlags(cmd, []string{"liana"})
	f := cmd.Flags()
	f.IntVar(&c.likes, "likes", 5_000_000, "number of likes to load before measuring disk usage")
	f.IntVar(&c.restart, "restart", 0, "total number of likes to load before timing a restart (0: skip the restart)")
	f.Float64Var(&c.shape, "shape", 0.9, "Zipf exponent of note popularity; higher values concentrate likes on fewer notes")
	f.BoolVar(&c.lists, "lists", false, "make Redis and PostgreSQL maintain time-ordered lists, as Liana always does")
	f.DurationVar(&c.budget, "budget", 15*time.Minute, "time limit for loading likes; if it expires, only the likes loaded so far are measured")
	return cmd
}

// measureSize measures the disk usage and, optionally, the restart time of one system.
func measureSize(ctx context.Context, h *harness.Harness, name string, c *sizeConfig, ids workload.IDs) error {
	s, err := h.Start(ctx, name, c.lists)
	if err != nil {
		return err
	}
	likes := workload.NewLikes(c.Seed, max(c.likes, c.restart), c.shape, ids)
	deadline := time.Now().Add(c.budget)
	stored, rate, err := loadLikes(ctx, h, s, likes, c.likes, deadline)
	if err != nil {
		return err
	}
	if err := measureDiskUsage(ctx, h, s, ids, stored, rate); err != nil {
		return err
	}
	if c.restart > 0 {
		delta := 0
		if c.restart > c.likes {
			if delta, _, err = loadLikes(ctx, h, s, likes, c.restart-c.likes, deadline); err != nil {
				return err
			}
		}
		if err := measureRestart(ctx, h, s, likes.Next, stored+delta); err != nil {
			return err
		}
	}
	return h.Stop(s)
}

// loadLikes writes up to n likes before the deadline. It returns the number of new likes and the
// number sent per second.
func loadLikes(
	ctx context.Context, h *harness.Harness, s *harness.System, likes *workload.Likes, n int, deadline time.Time) (int, float64, error,
) {
	sent := 0
	created, elapsed, err := h.Fill(ctx, s, "filling", n, func(emit func(workload.Edge) error) error {
		for ; sent < n; sent++ {
			if sent%harness.FillBatchSize == 0 && time.Now().After(deadline) {
				h.Notef("%s: loaded only %s of %s likes within the time limit.", s.Name(), report.Number(float64(sent)),
					report.Number(float64(n)))
				return nil
			}
			if err := emit(likes.Next()); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return 0, 0, err
	}
	rate := float64(sent) / elapsed.Seconds()
	h.Progress.Logf("filled %s with %s likes at %s/s", s.Name(), report.Number(float64(created)), report.Number(rate))
	return created, rate, nil
}

// measureDiskUsage adds the compacted size of s to the report. It may restart the server.
func measureDiskUsage(
	ctx context.Context, h *harness.Harness, s *harness.System, ids workload.IDs, likes int, rate float64,
) error {
	size := report.Size{Name: ids.String(), Target: s.Name(), Likes: likes, LoadRate: rate, PeakResident: h.RecordPeakMemory(s)}
	if w, ok := s.Server.(target.WriteMeter); ok {
		measure.WaitIdle(s.PIDs(), time.Minute) // Include the compactions that the load caused.
		written, err := w.StopAndCountWrites()
		if err != nil {
			return err
		}
		h.Record(fmt.Sprintf("%s, %s IDs: written to the device", s.Name(), ids), "bytes per like", float64(written)/float64(max(likes, 1)))
	}
	parts, err := s.DiskUsage(ctx)
	s.StartSampling()
	if err != nil {
		return fmt.Errorf("%s: measure disk usage: %w", s.Name(), err)
	}
	sum := uint64(0)
	for _, p := range parts {
		size.Parts = append(size.Parts, report.Part(p))
		if !p.Excluded {
			sum += p.Bytes
		}
	}
	size.PerLike = float64(sum) / float64(max(likes, 1))
	h.Report.Sizes = append(h.Report.Sizes, size)
	h.Progress.Logf("%s: %s bytes per like (%s IDs, %s likes)", s.Name(), report.Number(size.PerLike), ids,
		report.Number(float64(likes)))
	return nil
}

// restartTimeout limits the wait for crash recovery.
const restartTimeout = 10 * time.Minute

// measureRestart kills s after an acknowledged write, and measures the time until that write is
// readable again.
func measureRestart(ctx context.Context, h *harness.Harness, s *harness.System, nextLike func() workload.Edge, stored int) error {
	last, err := addNewLike(ctx, s, nextLike)
	if err != nil {
		return err
	}
	h.RecordPeakMemory(s)
	if err := s.Crash(); err != nil {
		return err
	}
	start := time.Now()
	if err := s.Restart(ctx); err != nil {
		return err
	}
	s.StartSampling()
	_, err = target.WaitReady(ctx, s, restartTimeout, func(ctx context.Context, c target.Session) error {
		var found [1]bool
		if err := c.HasEdges(ctx, last.Src, []uint64{last.Dst}, found[:]); err != nil {
			return err
		}
		if !found[0] {
			return errors.New("an acknowledged like was lost: it is missing after the crash and restart")
		}
		return nil
	})
	if err != nil {
		return err
	}
	elapsed := time.Since(start)
	h.Report.Restarts = append(h.Report.Restarts,
		report.Restart{Target: s.Name(), Likes: stored, Seconds: elapsed.Seconds(), Resident: s.PeakMemory()})
	h.Progress.Logf("%s recovered %.2f s after kill -9, with %s likes", s.Name(), elapsed.Seconds(),
		report.Number(float64(stored)))
	return nil
}

// addNewLike writes a like that did not exist before, and returns it.
func addNewLike(ctx context.Context, s *harness.System, nextLike func() workload.Edge) (workload.Edge, error) {
	session, err := s.Session(ctx)
	if err != nil {
		return workload.Edge{}, err
	}
	defer func() { _ = session.Close() }()
	for {
		e := nextLike()
		changed, err := session.AddEdge(ctx, e)
		if err != nil || changed {
			return e, err
		}
	}
}
