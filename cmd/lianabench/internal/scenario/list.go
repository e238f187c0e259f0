package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

const defaultListBudget = 15 * time.Minute

// listConfig holds the flags of the celebrity and curve commands.
type listConfig struct {
	harness.Config
	edges  []int
	side   string
	small  int
	probes int
	budget time.Duration // time limit for growing one list
}

func newCelebrityCommand() *cobra.Command {
	var c listConfig
	cmd := &cobra.Command{
		Use:   "celebrity",
		Short: "Compare operations on a very large list and a list of 100 edges",
		Long: `Grow a list to N edges and compare it with a list of 100. The operations are
membership, add, delete, first page, page at rank N/2, count and count in a time
window. All results are verified. By default, both a user's likes (out) and a
note's likers (in) are measured.`,
		Example: `  lianabench celebrity --edges 2000000
  lianabench celebrity --edges 100000 --targets liana,redis,postgres --side in`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runListScenario(cmd, &c) },
	}
	c.addListFlags(cmd, []int{2_000_000}, "both")
	return cmd
}

func newCurveCommand() *cobra.Command {
	var c listConfig
	cmd := &cobra.Command{
		Use:     "curve",
		Short:   "Measure operations on a list as it grows from 100 to 10,000,000 edges",
		Long:    "Grow one list, and run the measurements of the celebrity command at each length.",
		Example: "  lianabench curve --edges 100,10000,1000000",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return runListScenario(cmd, &c) },
	}
	c.addListFlags(cmd, []int{100, 1000, 10_000, 100_000, 1_000_000, 10_000_000}, "out")
	return cmd
}

func (c *listConfig) addListFlags(cmd *cobra.Command, edges []int, side string) {
	c.AddFlags(cmd, []string{"liana"})
	f := cmd.Flags()
	f.IntSliceVar(&c.edges, "edges", edges, "list lengths to measure, in increasing order")
	f.StringVar(&c.side, "side", side, "list to grow: out (a user's likes), in (a note's likers) or both")
	f.IntVar(&c.small, "small", 100, "number of edges in the small list that serves as the latency baseline")
	f.IntVar(&c.probes, "probes", 2000, "maximum number of times to run each operation on each list (stops after 2s)")
	f.DurationVar(&c.budget, "budget", defaultListBudget,
		"time limit for adding edges to a list; if it expires, the shorter list is measured")
}

func (c *listConfig) check() error {
	for i, n := range c.edges {
		if n < 100 || n > 1<<27 || i > 0 && n <= c.edges[i-1] {
			return fmt.Errorf("--edges: %v must be increasing and between 100 and 2^27", c.edges)
		}
	}
	switch {
	case len(c.edges) == 0:
		return errors.New("--edges: at least one length is required")
	case c.side != "out" && c.side != "in" && c.side != "both":
		return fmt.Errorf("--side: unknown value %q (allowed: out, in, both)", c.side)
	case c.small < pageSize || c.small > 1<<20:
		return fmt.Errorf("--small: %d is out of range (allowed: %d to 2^20)", c.small, pageSize)
	case c.probes < probeBlocks:
		return fmt.Errorf("--probes must be at least %d", probeBlocks)
	}
	return nil
}

func runListScenario(cmd *cobra.Command, c *listConfig) error {
	ids, err := c.Validate()
	if err == nil {
		err = c.check()
	}
	if err != nil {
		return err
	}
	title := fmt.Sprintf("Liana benchmark: a list of up to %s edges", report.Number(float64(slices.Max(c.edges))))
	return harness.Run(&c.Config, title, cmd.OutOrStdout(), func(h *harness.Harness) error {
		for _, name := range c.Targets {
			if err := measureLists(cmd.Context(), h, name, c, ids); err != nil {
				return err
			}
		}
		return nil
	})
}

// measureLists starts one system and measures the lists that --side selects.
func measureLists(ctx context.Context, h *harness.Harness, name string, c *listConfig, ids workload.IDs) error {
	s, err := h.Start(ctx, name, true)
	if err != nil {
		return err
	}
	for _, in := range []bool{false, true} {
		if c.side == "both" || (c.side == "in") == in {
			if err := measureList(ctx, h, s, c, ids, in); err != nil {
				return err
			}
		}
	}
	return h.Stop(s)
}

// measureList grows one list and measures it at each configured length.
func measureList(ctx context.Context, h *harness.Harness, s *harness.System, c *listConfig, ids workload.IDs, in bool) error {
	side := "likes of one user"
	if in {
		side = "likers of one note"
	}
	curve := report.Curve{Name: "Latency by list length: " + side, Target: s.Name(),
		Description: fmt.Sprintf("one caller, compared with a list of %d edges, %s IDs", c.small, ids)}
	session, err := s.Session(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close() }()
	large, small := &probedList{star: workload.NewStar(in, 0, ids)}, &probedList{star: workload.NewStar(in, 1, ids)}
	if err := growList(ctx, h, s, small, c.small, time.Now().Add(time.Minute)); err != nil {
		return err
	}
	deadline := time.Now().Add(c.budget)
	for _, n := range c.edges {
		if err := growList(ctx, h, s, large, n, deadline); err != nil {
			return err
		}
		measure.WaitIdle(s.PIDs(), harness.IdleTimeout)
		p := &prober{ctx: ctx, session: session, pids: s.PIDs(), probes: c.probes, large: large, small: small}
		point, err := p.run()
		if err != nil {
			return fmt.Errorf("%s, list of %d edges: %w", s.Name(), large.edges, err)
		}
		curve.Points = append(curve.Points, point)
		h.Progress.Logf("%s · %s · %s edges: p50 latency is at most %s times that of the small list", side, s.Name(), report.Number(float64(large.edges)),
			report.Number(point.WorstRatio()))
		if large.edges < n {
			h.Notef("%s: the list of %s reached %s of %s edges within %v.", s.Name(), side,
				report.Number(float64(large.edges)), report.Number(float64(n)), c.budget)
			break
		}
	}
	h.Report.Curves = append(h.Report.Curves, curve)
	return nil
}

// growList adds edges to a list until it has n edges or the deadline passes.
func growList(ctx context.Context, h *harness.Harness, s *harness.System, p *probedList, n int, deadline time.Time) error {
	before := p.edges
	created, _, err := h.Fill(ctx, s, "growing", n-before, func(emit func(workload.Edge) error) error {
		for p.edges < n && (p.edges%harness.FillBatchSize != 0 || time.Now().Before(deadline)) {
			if err := emit(p.star.Edge(p.edges)); err != nil {
				return err
			}
			p.edges++
		}
		return nil
	})
	if err == nil && created != p.edges-before {
		return fmt.Errorf("%s: growing the test list added %d new edges, want %d", s.Name(), created, p.edges-before)
	}
	return err
}
