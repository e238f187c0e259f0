package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// These retry policies determine how writers react to a rejected call.
const (
	retryBackoff   = "backoff"   // Wait for the delay in RetryInfo, plus jitter.
	retryImmediate = "immediate" // Retry at once, ignoring RetryInfo.
)

// Units of goodput.
const (
	unitLikes      = "likes"
	unitTraversals = "traversals"
)

// overloadPlan holds the flags of the overload command.
type overloadPlan struct {
	harness.Config
	writers                    []int
	retries                    []string
	batch, traversers          int
	users, degree              int
	deadline, warmup, duration time.Duration
}

func newOverloadCommand() *cobra.Command {
	var plan overloadPlan
	cmd := &cobra.Command{
		Use:   "overload",
		Short: "Measure goodput, leader changes and point reads on three overloaded nodes",
		Long: `Load three nodes with a growing number of batch writers, and then with expensive
traversals. Each phase gets a new cluster. Goodput counts only calls that succeed
completely within their deadline. Each phase also runs 100 point reads per second
with a deadline of one second, on separate connections. The default run takes
about four minutes.`,
		Example: `  lianabench overload
  lianabench overload --writers 8,1500 --retry immediate --traversers 0
  lianabench overload --duration 1m -o json`,
	}

	bind(cmd, &plan.Config, nil, plan.check, plan.run)
	f := cmd.Flags()
	f.IntSliceVar(&plan.writers, "writers", []int{8, 400, 1500},
		"comma-separated numbers of concurrent writers to test; the first is the baseline")
	f.StringSliceVar(&plan.retries, "retry", []string{retryBackoff, retryImmediate},
		"retry policies to test, comma-separated: backoff (wait as long as the server requests), immediate")
	f.IntVar(&plan.batch, "batch", 500, "likes per call")
	f.IntVar(&plan.traversers, "traversers", 192,
		"number of concurrent graph traversals in the final benchmark phase (0 skips that phase)")
	f.IntVar(&plan.users, "users", 2000, "number of users and of notes that are loaded before each phase")
	f.IntVar(&plan.degree, "degree", 40, "likes per user in the traversal phase")
	f.DurationVar(&plan.deadline, "timeout", 5*time.Second, "timeout for each write request")
	f.DurationVar(&plan.warmup, "warmup", 6*time.Second, "warm-up time before each benchmark phase is measured")
	f.DurationVar(&plan.duration, "duration", 20*time.Second, "how long to measure each benchmark phase")
	return cmd
}

func (p *overloadPlan) check() error {
	const maxCallers, maxBatch, maxLikes = 100_000, 10_000, 10_000_000
	unknownRetry := func(r string) bool { return r != retryBackoff && r != retryImmediate }
	switch {
	case len(p.writers) == 0 || slices.Min(p.writers) < 1 || slices.Max(p.writers) > maxCallers:
		return fmt.Errorf("--writers: %v is invalid (allowed: 1 to %d each)", p.writers, maxCallers)
	case len(p.retries) == 0 || slices.ContainsFunc(p.retries, unknownRetry):
		return fmt.Errorf("--retry: %v is invalid (allowed: %s, %s)", p.retries, retryBackoff, retryImmediate)
	case p.batch < 1 || p.batch > maxBatch:
		return fmt.Errorf("--batch: %d is out of range (allowed: 1 to %d)", p.batch, maxBatch)
	case p.traversers < 0 || p.traversers > maxCallers:
		return fmt.Errorf("--traversers: %d is out of range (allowed: 0 to %d)", p.traversers, maxCallers)
	case p.users < 1 || p.degree < 1 || p.users > maxLikes/p.degree:
		return fmt.Errorf("--users and --degree must be positive, with a product of at most %d", maxLikes)
	case p.deadline <= 0 || p.duration <= 0 || p.warmup < 0:
		return errors.New("--timeout and --duration must be positive, and --warmup must not be negative")
	}
	return nil
}

// run runs one step per phase. Each adds its result to the report.
func (p *overloadPlan) run(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	var steps []harness.Step
	add := func(name string, phase *overloadPhase) {
		phase.name, phase.plan, phase.h, phase.ids = name, p, h, ids.Space(overloadVertices)
		steps = append(steps, harness.Step{Name: name, Run: phase.run})
	}
	add(fmt.Sprintf("%d writers", p.writers[0]), &overloadPhase{writers: p.writers[0], retry: p.retries[0]})
	for _, n := range p.writers[1:] {
		for _, retry := range p.retries {
			add(fmt.Sprintf("%d writers, %s retry", n, retry), &overloadPhase{writers: n, retry: retry})
		}
	}
	if p.traversers > 0 {
		add(fmt.Sprintf("%d traversers", p.traversers), &overloadPhase{traversers: p.traversers, retry: retryBackoff})
	}
	err := h.RunSteps(ctx, steps)
	setSharesOfPeak(h.Report.Overload)
	return err
}

func setSharesOfPeak(phases []report.OverloadPhase) {
	peak := map[string]float64{}
	for _, p := range phases {
		peak[p.Unit] = max(peak[p.Unit], p.Goodput)
	}
	for i, p := range phases {
		if p.Goodput > 0 {
			phases[i].ShareOfPeak = p.Goodput / peak[p.Unit]
		}
	}
}
