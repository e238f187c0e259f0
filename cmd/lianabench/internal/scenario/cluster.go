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
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
)

// clusterPlan holds the sizes and durations of the cluster scenario.
type clusterPlan struct {
	failovers  int
	idleShards int
	idleTime   time.Duration
}

// clusterScenario measures a cluster whose nodes all run on this machine.
type clusterScenario struct {
	h    *harness.Harness
	plan clusterPlan
	only []string // steps to run; empty means all
}

func newClusterCommand() *cobra.Command {
	var c harness.Config
	run := &clusterScenario{plan: clusterPlan{
		failovers:  5,
		idleShards: 64,
		idleTime:   20 * time.Second,
	}}

	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Measure failover time and idle CPU",
		Long: `Start three nodes on this machine, and measure the failover time after kill -9
and the CPU usage of 64 idle shards. Use --only to select steps.`,
		Example: `  lianabench cluster
  lianabench cluster --only failover
  lianabench cluster --failovers 3 -o json`,
	}

	bind(cmd, &c, nil, run.check, run.run)
	f := cmd.Flags()
	f.StringSliceVar(&run.only, "only", nil, "steps to run: "+strings.Join(clusterStepNames(), ", ")+" (default all)")
	f.IntVar(&run.plan.failovers, "failovers", run.plan.failovers, "number of times to kill a leader")
	f.DurationVar(&run.plan.idleTime, "idle-time", run.plan.idleTime, "how long to measure idle CPU usage")
	return cmd
}

// clusterStepNames returns the valid values of --only, in execution order.
func clusterStepNames() []string { return []string{"failover", "idle"} }

func (r *clusterScenario) check() error {
	for _, name := range r.only {
		if !slices.Contains(clusterStepNames(), name) {
			return fmt.Errorf("--only: unknown step %q (allowed: %v)", name, clusterStepNames())
		}
	}
	return nil
}

func (r *clusterScenario) run(ctx context.Context, h *harness.Harness, _ workload.IDs) error {
	r.h = h
	var selected []harness.Step
	for i, do := range []func(context.Context) error{r.measureFailover, r.measureIdleCPU} {
		if name := clusterStepNames()[i]; len(r.only) == 0 || slices.Contains(r.only, name) {
			selected = append(selected, harness.Step{Name: name, Run: do})
		}
	}
	return r.h.RunSteps(ctx, selected)
}

// failoverWriters is the number of users that write after a failover, enough to cover every shard.
const failoverWriters = 64

// measureFailover repeatedly kills the node that leads the most shards, and measures the time until
// all shards accept writes again.
func (r *clusterScenario) measureFailover(ctx context.Context) error {
	c, err := r.h.StartCluster(ctx, r.h.Config.Liana.Shards)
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
				_, err = session.AddEdge(ctx, workload.Edge{
					Src:  uint64(i + 1),
					Dst:  note<<16 | uint64(i),
					Time: 1_700_000_000_000_000 + int64(note),
				})
			}
			errs[i] = err
		})
	}
	wg.Wait()

	return time.Since(start), errors.Join(errs...)
}

// measureIdleCPU measures the CPU usage of each node without client load.
func (r *clusterScenario) measureIdleCPU(ctx context.Context) error {
	s, err := r.h.StartCluster(ctx, r.plan.idleShards)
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
