package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
)

// clusterPlan holds the sizes and durations of the cluster scenario.
type clusterPlan struct {
	rounds     int
	load       measure.Load
	failovers  int
	readRate   float64 // read calls per second during replica moves
	graphUsers int     // preloaded users, with 128 likes each
	moves      int     // number of times that a node is drained and reactivated
	idleShards int
	idleTime   time.Duration
}

// clusterScenario measures a cluster whose nodes all run on this machine.
type clusterScenario struct {
	h    *harness.Harness
	plan clusterPlan
	only []string // steps to run; empty means all
	ids  workload.IDs
}

func newClusterCommand() *cobra.Command {
	var c harness.Config
	run := clusterScenario{plan: clusterPlan{rounds: 5, failovers: 5, readRate: 500, graphUsers: 4000, moves: 3,
		idleShards: 64, idleTime: 20 * time.Second}}
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Measure replicated writes, failover, reads during replica moves and idle CPU",
		Long: `Start clusters on this machine and measure write throughput with one and three
voters, failover time after kill -9, read latency while a node is drained and
reactivated, and the CPU usage of 64 idle shards. The run takes about six
minutes. Use --only to select steps.`,
		Example: `  lianabench cluster
  lianabench cluster --only moves --moves 6
  lianabench cluster --rounds 3 --failovers 3 -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ids, err := c.Validate()
			if err != nil {
				return err
			}
			if c.Liana.Addr != "" {
				return errors.New("--liana-addr: this command kills and drains nodes, so it cannot use an existing server; remove the flag")
			}
			if err := run.validate(); err != nil {
				return err
			}
			return harness.Run(&c, "Liana benchmark: three nodes", cmd.OutOrStdout(), func(h *harness.Harness) error {
				run.h, run.ids = h, ids
				run.plan.load = measure.Load{Warmup: time.Second, Duration: 5 * time.Second}
				return run.run(cmd.Context())
			})
		},
	}
	c.AddFlags(cmd, nil)
	f := cmd.Flags()
	f.StringSliceVar(&run.only, "only", nil, "steps to run: "+strings.Join(clusterStepNames(), ", ")+" (default all)")
	f.IntVar(&run.plan.rounds, "rounds", run.plan.rounds, "number of write rounds per cluster")
	f.IntVar(&run.plan.failovers, "failovers", run.plan.failovers, "number of times to kill a leader")
	f.IntVar(&run.plan.moves, "moves", run.plan.moves, "number of times to drain and reactivate a node")
	f.DurationVar(&run.plan.idleTime, "idle-time", run.plan.idleTime, "how long to measure idle CPU usage")
	return cmd
}

// clusterStepNames returns the valid values of --only, in execution order.
func clusterStepNames() []string { return []string{"writes", "failover", "moves", "idle"} }

func (r *clusterScenario) validate() error {
	for _, name := range r.only {
		if !slices.Contains(clusterStepNames(), name) {
			return fmt.Errorf("--only: unknown step %q (allowed: %v)", name, clusterStepNames())
		}
	}
	return nil
}

func (r *clusterScenario) run(ctx context.Context) error {
	var selected []harness.Step
	for i, do := range []func(context.Context) error{r.measureWrites, r.measureFailover, r.measureMoves, r.measureIdleCPU} {
		if name := clusterStepNames()[i]; len(r.only) == 0 || slices.Contains(r.only, name) {
			selected = append(selected, harness.Step{Name: name, Run: do})
		}
	}
	return r.h.RunSteps(ctx, selected)
}

// measureWrites compares durable writes with one and three voters per shard. It also measures three
// nodes without replication, to separate the cost of replication from the cost of running three
// nodes on one machine.
func (r *clusterScenario) measureWrites(ctx context.Context) error {
	mix, err := workload.NewMix("write", r.h.Config.Seed, 1_000_000, 1_000_000, r.ids)
	if err != nil {
		return err
	}
	c := &harness.Comparison{Name: "Durable likes, one per call", Unit: "likes", Rounds: r.plan.rounds, Load: r.plan.load,
		Description: fmt.Sprintf("%d callers across all nodes, closed loop, notes by Zipf 0.99, %s IDs", writeCallers, r.ids)}
	for _, spec := range []struct {
		name               string
		nodes, replication int
	}{{"three voters", 3, 3}, {"one voter, one node", 1, 1}, {"one voter, three nodes", 3, 1}} {
		s, _, err := r.h.StartCluster(ctx, spec.name, spec.nodes, spec.replication, r.h.Config.Liana.Shards)
		if err != nil {
			return err
		}
		c.Entries = append(c.Entries, &harness.Entry{Label: spec.name, System: s, Mix: mix, Callers: writeCallers})
	}
	return r.h.Compare(ctx, c)
}

// failoverWriters is the number of users that write after a failover, enough to cover every shard.
const failoverWriters = 64

// measureFailover repeatedly kills the node that leads the most shards, and measures the time until
// all shards accept writes again.
func (r *clusterScenario) measureFailover(ctx context.Context) error {
	_, c, err := r.h.StartCluster(ctx, "failover", 3, 3, r.h.Config.Liana.Shards)
	if err != nil {
		return err
	}
	var seconds []float64
	for i := range r.plan.failovers {
		elapsed, err := r.timeFailover(ctx, c, uint64(i+1))
		if err != nil {
			return err
		}
		r.h.Progress.Logf("failover %d: all shards accepted writes after %.2f s", i+1, elapsed.Seconds())
		seconds = append(seconds, elapsed.Seconds())
		if err := c.WaitStable(ctx, time.Minute); err != nil {
			return err
		}
	}
	r.h.Record("failover time after kill -9", "s", seconds...)
	return nil
}

func (r *clusterScenario) timeFailover(ctx context.Context, c *target.Cluster, round uint64) (time.Duration, error) {
	// Send the writes through a node that will not be killed. Write once before the crash, so that
	// this node is already connected to the others.
	victim, err := c.NodeWithMostLeaders(ctx)
	if err != nil {
		return 0, err
	}
	gateway := (victim + 1) % 3
	if _, err := r.writeToAllShards(ctx, c, gateway, 2*round); err != nil {
		return 0, err
	}
	if err := c.CrashNode(victim); err != nil {
		return 0, err
	}
	elapsed, err := r.writeToAllShards(ctx, c, gateway, 2*round+1)
	return elapsed, errors.Join(err, c.RestartNode(ctx, victim))
}

// writeToAllShards concurrently adds likes from enough users to reach every shard, and returns the
// time until all writes have finished.
func (r *clusterScenario) writeToAllShards(
	ctx context.Context, c *target.Cluster, gateway int, note uint64) (time.Duration, error,
) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	start := time.Now()
	errs := make([]error, failoverWriters)
	var wg sync.WaitGroup
	for i := range failoverWriters {
		wg.Go(func() {
			session, err := c.SessionAt(ctx, gateway)
			if err == nil {
				_, err = session.AddEdge(ctx, workload.Edge{Src: uint64(i + 1), Dst: note<<16 | uint64(i), Time: 1_700_000_000_000_000 + int64(note)})
			}
			errs[i] = err
		})
	}
	wg.Wait()
	return time.Since(start), errors.Join(errs...)
}

// measureMoves measures read latency at a fixed request rate in a four-node cluster. It compares
// normal operation with a period in which one node is drained and reactivated.
func (r *clusterScenario) measureMoves(ctx context.Context) error {
	mix, err := workload.NewMix("has", r.h.Config.Seed, r.plan.graphUsers, 1_000_000, r.ids)
	if err != nil {
		return err
	}
	s, c, err := r.h.StartCluster(ctx, "moves", 4, 3, 16)
	if err != nil {
		return err
	}
	if err := r.h.Preload(ctx, s, mix); err != nil {
		return err
	}
	id, err := c.NodeID(ctx, 3)
	if err != nil {
		return err
	}
	readers, err := harness.NewPool(ctx, s, mix, 32, 0, 0)
	if err != nil {
		return err
	}
	defer func() { _ = readers.Close() }()
	var ratios []float64
	for i := range r.plan.moves {
		start := cpuTime(s)
		baseline, err := r.h.MeasureDuring(ctx, r.plan.readRate, readers, "baseline reads", func(ctx context.Context) error {
			return wait.Sleep(ctx, 10*time.Second)
		})
		if err != nil {
			return err
		}
		moved := cpuTime(s)
		moving, err := r.h.MeasureDuring(ctx, r.plan.readRate, readers, "reads during moves", func(ctx context.Context) error {
			return drainAndActivate(ctx, c, id)
		})
		if err != nil {
			return err
		}
		ratio := measure.Micros(moving.All(), 99) / measure.Micros(baseline.All(), 99)
		r.h.Progress.Logf("round %d: read p99 is %s before and %s during moves, ratio %s (%d and %d calls; moves took %.0f s)", i+1, report.Micros(measure.Micros(baseline.All(), 99)),
			report.Micros(measure.Micros(moving.All(), 99)), report.Number(ratio), baseline.Calls, moving.Calls,
			moving.Elapsed.Seconds())
		r.h.Progress.Logf("round %d: the nodes used %.2f cores before and %.2f during moves", i+1,
			(moved-start).Seconds()/baseline.Elapsed.Seconds(), (cpuTime(s)-moved).Seconds()/moving.Elapsed.Seconds())
		if moving.Errors > 0 {
			r.h.Notef("%d reads failed during replica moves: %v", moving.Errors, moving.FirstError)
		}
		ratios = append(ratios, ratio)
	}
	r.h.Record("read p99 during replica moves / baseline", "ratio", ratios...)
	return nil
}

func cpuTime(s *harness.System) time.Duration { return measure.UsageOf(s.PIDs()...).CPU }

// drainAndActivate moves all replicas off a node and back.
func drainAndActivate(ctx context.Context, c *target.Cluster, id string) error {
	for _, step := range []func(context.Context, string) error{c.Drain, c.Activate} {
		if err := step(ctx, id); err != nil {
			return err
		}
		// Wait for the moves to start. The catalog leader plans them twice per second.
		if err := wait.Sleep(ctx, 2*time.Second); err != nil {
			return err
		}
		if err := c.WaitStable(ctx, 5*time.Minute); err != nil {
			return err
		}
	}
	return nil
}

// measureIdleCPU measures the CPU usage of each node without client load.
func (r *clusterScenario) measureIdleCPU(ctx context.Context) error {
	s, _, err := r.h.StartCluster(ctx, "idle", 3, 3, r.plan.idleShards)
	if err != nil {
		return err
	}
	measure.WaitIdle(s.PIDs(), 10*time.Second)
	pids := s.PIDs()
	before := make([]time.Duration, len(pids))
	for i, pid := range pids {
		before[i] = measure.UsageOf(pid).CPU
	}
	r.h.Progress.Logf("measuring %d idle shards for %v", r.plan.idleShards, r.plan.idleTime)
	if err := wait.Sleep(ctx, r.plan.idleTime); err != nil {
		return err
	}
	var shares []float64
	for i, pid := range pids {
		shares = append(shares, 100*(measure.UsageOf(pid).CPU-before[i]).Seconds()/r.plan.idleTime.Seconds())
	}
	r.h.Record(fmt.Sprintf("CPU per node with %d idle shards", r.plan.idleShards), "% of a core", shares...)
	return nil
}
