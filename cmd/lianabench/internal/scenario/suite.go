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
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// suitePlan holds the data sizes and durations of a suite run.
type suitePlan struct {
	scale         string // caveat printed for a scaled-down run
	rounds        int
	load          measure.Load
	hasUsers      int
	graphUsers    int
	openRate      float64
	curve         []int // numbers of likes by a single user at which latency is measured
	celebrity     int   // number of users who like the single popular note
	likes         int   // likes loaded before measuring disk usage
	restartLikes  int   // likes loaded before measuring the restart time after a crash
	baselineLikes int   // replaces likes and restartLikes for Redis and PostgreSQL
	budget        time.Duration
}

// fullPlan returns the default plan, which takes up to 25 minutes.
func fullPlan() suitePlan {
	return suitePlan{
		rounds: 5, load: measure.Load{Warmup: time.Second, Duration: 5 * time.Second},
		hasUsers: 8000, graphUsers: 100_000, openRate: 2000,
		curve: []int{100, 1000, 10_000, 100_000, 1_000_000, 2_000_000, 10_000_000}, celebrity: 2_000_000,
		likes: 5_000_000, restartLikes: 10_000_000, baselineLikes: 1_000_000, budget: 4 * time.Minute,
	}
}

// quickPlan returns a scaled-down plan, which takes about three minutes.
func quickPlan() suitePlan {
	return suitePlan{
		scale:  "This quick run uses short rounds and small data sets, so its results are approximate.",
		rounds: 2, load: measure.Load{Warmup: 500 * time.Millisecond, Duration: 1500 * time.Millisecond},
		hasUsers: 2000, graphUsers: 20_000, openRate: 1000,
		curve: []int{100, 1000, 10_000, 100_000, 200_000}, celebrity: 200_000,
		likes: 300_000, restartLikes: 500_000, baselineLikes: 100_000, budget: 15 * time.Second,
	}
}

// suite runs the main single-node benchmarks.
type suite struct {
	h    *harness.Harness
	plan suitePlan
	ids  workload.IDs
}

func newSuiteCommand() *cobra.Command {
	var c harness.Config
	var quick bool
	cmd := &cobra.Command{
		Use:   "suite",
		Short: "Run the main single-node benchmarks",
		Long: `Measure single and batched writes, contention on one popular vertex, edge
existence checks, the feed and LinkBench workloads, latency at a fixed rate,
lists of up to ten million edges, disk usage, memory and restart time. The run
takes up to 25 minutes, or about three with --quick.`,
		Example: `  lianabench suite --quick
  lianabench suite -o json > suite.json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ids, err := c.Validate()
			if err != nil {
				return err
			}
			if c.Liana.Addr != "" {
				return errors.New("--liana-addr: the suite kills and restarts the server, so it cannot use an existing server; remove the flag")
			}
			return harness.Run(&c, "Liana benchmark suite", cmd.OutOrStdout(), func(h *harness.Harness) error {
				s := &suite{h: h, plan: fullPlan(), ids: ids}
				if quick {
					s.plan = quickPlan()
				}
				h.Report.Scale = s.plan.scale
				return s.run(cmd.Context())
			})
		},
	}
	c.AddFlags(cmd, nil)
	cmd.Flags().BoolVar(&quick, "quick", false, "use small data sets and short rounds (about three minutes)")
	return cmd
}

func (s *suite) run(ctx context.Context) error {
	return s.h.RunSteps(ctx, []harness.Step{
		{Name: "raw engine", Run: s.rawEngine},
		{Name: "durable writes", Run: s.durableWrites},
		{Name: "durable batches", Run: s.durableBatches},
		{Name: "membership", Run: s.membership},
		{Name: "feed", Run: func(ctx context.Context) error { return s.compareMix(ctx, "feed") }},
		{Name: "linkbench", Run: func(ctx context.Context) error { return s.compareMix(ctx, "linkbench") }},
		{Name: "open loop", Run: s.openLoop},
		{Name: "a user's list", Run: s.userList},
		{Name: "a note's list", Run: s.noteList},
		{Name: "disk usage and restart", Run: s.sizeAndRestart},
	})
}

func (s *suite) rawEngine(ctx context.Context) error {
	return measureRawEngine(ctx, s.h, s.ids, min(s.plan.rounds, 3), s.plan.load)
}

// startAll starts systems with empty stores.
func (s *suite) startAll(ctx context.Context, lists bool, names ...string) ([]*harness.System, error) {
	var all []*harness.System
	for _, name := range names {
		system, err := s.h.Start(ctx, name, lists)
		if err != nil {
			return nil, err
		}
		all = append(all, system)
	}
	return all, nil
}

func (s *suite) newMix(name string, users int) (*workload.Mix, error) {
	const notes = 1_000_000
	return workload.NewMix(name, s.h.Config.Seed, users, notes, s.ids)
}

// writeCallers is the concurrency of unbatched write benchmarks.
const writeCallers = 64

// newComparison returns a comparison with the rounds and load of the plan.
func (s *suite) newComparison(name, description, unit string, entries ...*harness.Entry) *harness.Comparison {
	return &harness.Comparison{Name: name, Description: description, Unit: unit, Rounds: s.plan.rounds,
		Load: s.plan.load, Entries: entries}
}

func (s *suite) durableWrites(ctx context.Context) error {
	write, err := s.newMix("write", 1_000_000)
	if err != nil {
		return err
	}
	hot, err := s.newMix("hot", 1_000_000)
	if err != nil {
		return err
	}
	all, err := s.startAll(ctx, false, "liana", "redis-fsync", "postgres")
	if err != nil {
		return err
	}
	single := func(label string, system *harness.System, mix *workload.Mix) *harness.Entry {
		return &harness.Entry{Label: label, System: system, Mix: mix, Callers: writeCallers}
	}
	return s.h.Compare(ctx, s.newComparison("Durable likes, one per call",
		fmt.Sprintf("%d callers, closed loop, notes by Zipf 0.99 or all on one note, %s IDs", writeCallers, s.ids), "likes",
		single("liana", all[0], write), single("redis-fsync", all[1], write), single("postgres", all[2], write),
		single("liana, one note", all[0], hot), single("redis, one note", all[1], hot), single("postgres, one note", all[2], hot)))
}

func (s *suite) durableBatches(ctx context.Context) error {
	const callers, size = 16, 1000
	write, err := s.newMix("write", 1_000_000)
	if err != nil {
		return err
	}
	all, err := s.startAll(ctx, false, "liana", "liana-stream", "redis-fsync", "postgres")
	if err != nil {
		return err
	}
	var entries []*harness.Entry
	for i, label := range []string{"liana MutateEdges", "liana StreamMutations", "redis-fsync, pipelined", "postgres, batched"} {
		entries = append(entries, &harness.Entry{Label: label, System: all[i], Mix: write, Callers: callers, BatchSize: size})
	}
	return s.h.Compare(ctx, s.newComparison("Durable likes, in batches",
		fmt.Sprintf("%d callers, %d likes per call (Redis: pipelines of 50), closed loop, %s IDs", callers, size, s.ids),
		"likes", entries...))
}

func (s *suite) membership(ctx context.Context) error {
	const callers = 16
	mix, err := s.newMix("has", s.plan.hasUsers)
	if err != nil {
		return err
	}
	all, err := s.startPreloaded(ctx, mix, "liana", "redis")
	if err != nil {
		return err
	}
	return s.h.Compare(ctx, s.newComparison("Membership, 100 per call",
		fmt.Sprintf("%d callers, warm, %d users with 128 likes each, 50%% found (Redis: pipelines of 50, no persistence), %s IDs", callers, s.plan.hasUsers, s.ids), "lookups",
		&harness.Entry{Label: "liana HasEdges", System: all[0], Mix: mix, Callers: callers},
		&harness.Entry{Label: "redis SISMEMBER", System: all[1], Mix: mix, Callers: callers}))
}

// startPreloaded starts the systems and loads the workload's initial graph into each.
func (s *suite) startPreloaded(ctx context.Context, mix *workload.Mix, names ...string) ([]*harness.System, error) {
	all, err := s.startAll(ctx, mix.Lists, names...)
	if err != nil {
		return nil, err
	}
	for _, system := range all {
		if err := s.h.Preload(ctx, system, mix); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// compareMix runs the named read/write workload on the systems that persist their writes, and
// compares the results.
func (s *suite) compareMix(ctx context.Context, name string) error {
	const callers = 32
	mix, err := s.newMix(name, s.plan.graphUsers)
	if err != nil {
		return err
	}
	all, err := s.startPreloaded(ctx, mix, "liana", "redis-fsync", "postgres")
	if err != nil {
		return err
	}
	c := s.newComparison("Mix “"+name+"”",
		fmt.Sprintf("%d callers, closed loop, %s likes, time-ordered lists in all systems, %s IDs",
			callers, report.Number(float64(mix.Graph.Edges())), s.ids), unitOf(name))
	c.Rounds = min(c.Rounds, 3)
	for _, system := range all {
		c.Entries = append(c.Entries, &harness.Entry{Label: system.Name(), System: system, Mix: mix, Callers: callers})
	}
	return s.h.Compare(ctx, c)
}

// openLoop measures write latency at a rate that all systems can sustain.
func (s *suite) openLoop(ctx context.Context) error {
	write, err := s.newMix("write", 1_000_000)
	if err != nil {
		return err
	}
	all, err := s.startAll(ctx, false, "liana", "redis-fsync", "postgres")
	if err != nil {
		return err
	}
	c := s.newComparison("Latency of a durable like at a fixed rate",
		fmt.Sprintf("open loop, %g calls/s with Poisson arrivals, latency from the scheduled start, %s IDs",
			s.plan.openRate, s.ids), "likes")
	c.Rounds = min(c.Rounds, 3)
	c.Load.Rate, c.Load.Poisson = s.plan.openRate, true
	for _, system := range all {
		c.Entries = append(c.Entries, &harness.Entry{Label: system.Name(), System: system, Mix: write, Callers: writeCallers})
	}
	return s.h.Compare(ctx, c)
}

func (s *suite) listConfig(edges []int) *listConfig {
	return &listConfig{Config: *s.h.Config, edges: edges, small: 100, probes: 2000, budget: s.plan.budget}
}

func (s *suite) userList(ctx context.Context) error {
	system, err := s.h.Start(ctx, "liana", true)
	if err != nil {
		return err
	}
	return measureList(ctx, s.h, system, s.listConfig(s.plan.curve), s.ids, false)
}

func (s *suite) noteList(ctx context.Context) error {
	system, err := s.h.Start(ctx, "liana", true)
	if err != nil {
		return err
	}
	return measureList(ctx, s.h, system, s.listConfig([]int{s.plan.celebrity}), s.ids, true)
}

// sizeAndRestart measures disk usage and restart time. Liana is measured once for each distribution
// of vertex IDs. The other systems are measured with a smaller data set.
func (s *suite) sizeAndRestart(ctx context.Context) error {
	c := sizeConfig{Config: *s.h.Config, likes: s.plan.likes, shape: 0.9, budget: s.plan.budget}
	var errs []error
	for _, ids := range []string{"scattered", "dense"} {
		kind, err := workload.ParseIDs(ids)
		if err != nil {
			return err
		}
		c.restart = 0
		if kind.Scattered() {
			c.restart = s.plan.restartLikes
		}
		errs = append(errs, measureSize(ctx, s.h, "liana", &c, kind))
	}
	c.likes, c.restart = s.plan.baselineLikes, s.plan.baselineLikes
	for _, name := range []string{"redis-fsync", "postgres"} {
		errs = append(errs, measureSize(ctx, s.h, name, &c, s.ids))
	}
	return errors.Join(errs...)
}
