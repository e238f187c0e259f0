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
	"github.com/lianadb/liana/kv/wait"
)

// vertexConfig holds the flags of the vertex command.
type vertexConfig struct {
	harness.Config
	edges, rounds int
	rate          float64 // writes per second
	baselineTime  time.Duration
}

// vertexScenario measures how deleting a popular note affects concurrent writes.
type vertexScenario struct {
	h   *harness.Harness
	c   *vertexConfig
	ids workload.IDs

	p99   []float64 // ratio of write p99 during the deletion to p99 before it, per round
	speed []float64 // edges deleted per second, per round
}

func newVertexCommand() *cobra.Command {
	var c vertexConfig
	cmd := &cobra.Command{
		Use:   "vertex",
		Short: "Measure write latency while a note with many likes is deleted",
		Long: `Delete a note with many likes while clients write at a fixed rate. Compare the
p99 latency of those writes before and during the deletion.`,
		Example: "  lianabench vertex --edges 1000000\n  lianabench vertex --edges 100000 --rounds 5",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ids, err := c.Validate()
			if err != nil {
				return err
			}
			if c.edges < 1000 || c.rounds < 1 || c.rate <= 0 {
				return errors.New("--edges must be at least 1000, and --rounds and --rate must be positive")
			}
			title := fmt.Sprintf("Liana benchmark: deleting a note with %s likes", report.Number(float64(c.edges)))
			return harness.Run(&c.Config, title, cmd.OutOrStdout(), func(h *harness.Harness) error {
				run := vertexScenario{h: h, c: &c, ids: ids}
				return run.run(cmd.Context())
			})
		},
	}
	c.AddFlags(cmd, nil)
	f := cmd.Flags()
	f.IntVar(&c.edges, "edges", 1_000_000, "number of users who like the popular note")
	f.IntVar(&c.rounds, "rounds", 3, "number of notes to delete")
	f.Float64Var(&c.rate, "rate", 1000, "writes per second")
	f.DurationVar(&c.baselineTime, "baseline", 10*time.Second, "how long to measure baseline writes before each deletion")
	return cmd
}

func (r *vertexScenario) run(ctx context.Context) error {
	mix, err := workload.NewMix("write", r.h.Config.Seed, 1_000_000, 1_000_000, r.ids)
	if err != nil {
		return err
	}
	s, err := r.h.Start(ctx, "liana", true)
	if err != nil {
		return err
	}
	deleter, ok := s.Server.(target.VertexDeleter)
	if !ok {
		return fmt.Errorf("%s does not support vertex deletion", s.Name())
	}
	writers, err := harness.NewPool(ctx, s, mix, 64, 0, 0)
	if err != nil {
		return err
	}
	defer func() { _ = writers.Close() }()
	for i := range r.c.rounds {
		note := &probedList{star: workload.NewStar(true, 100+i, r.ids)}
		if err := growList(ctx, r.h, s, note, r.c.edges, time.Now().Add(30*time.Minute)); err != nil {
			return err
		}
		measure.WaitIdle(s.PIDs(), 10*time.Second)
		if err := r.runRound(ctx, i, writers, deleter, note.star.Center); err != nil {
			return err
		}
	}
	r.h.Record("write p99 during deletion / baseline", "ratio", r.p99...)
	r.h.Record("deletion rate", "edges per second", r.speed...)
	return nil
}

// runRound measures writes before and during the deletion of a note.
func (r *vertexScenario) runRound(
	ctx context.Context, i int, writers *harness.Pool, deleter target.VertexDeleter, note uint64,
) error {
	baseline, err := r.h.MeasureDuring(ctx, r.c.rate, writers, "baseline writes", func(ctx context.Context) error {
		return wait.Sleep(ctx, r.c.baselineTime)
	})
	if err != nil {
		return err
	}
	during, err := r.h.MeasureDuring(ctx, r.c.rate, writers, "writes during a deletion", func(ctx context.Context) error {
		return deleter.DeleteNote(ctx, note)
	})
	if err != nil {
		return err
	}
	before, after := measure.Micros(baseline.All(), 99), measure.Micros(during.All(), 99)
	speed := float64(r.c.edges) / during.Elapsed.Seconds()
	r.h.Progress.Logf("round %d: write p99 is %s before and %s during the deletion, ratio %s (%d and %d calls; %s edges/s)", i+1,
		report.Micros(before), report.Micros(after), report.Number(after/before), baseline.Calls, during.Calls, report.Number(speed))
	if during.Errors > 0 {
		r.h.Notef("%d writes failed during a deletion: %v", during.Errors, during.FirstError)
	}
	r.p99, r.speed = append(r.p99, after/before), append(r.speed, speed)
	return nil
}
