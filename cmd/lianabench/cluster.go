package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// clusterPlan is the extent of the measurements of clusters.
type clusterPlan struct {
	rounds     int
	load       measure.Load
	failovers  int
	readRate   float64 // calls a second of the reads during a move
	graphUsers int     // of the graph that is read, 128 likes each
	moves      int     // rounds of idle and move
	idleShards int
	idleTime   time.Duration
}

// clusterRun measures clusters; fields stay zero for what failed.
type clusterRun struct {
	*lab
	plan clusterPlan
	only []string // names of parts
	ids  workload.IDs
}

func newClusterCommand() *cobra.Command {
	var c config
	run := clusterRun{plan: clusterPlan{rounds: 5, failovers: 5, readRate: 500, graphUsers: 4000, moves: 3, idleShards: 64, idleTime: 20 * time.Second}}
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Measure three nodes: writes, failover, reads during moves, idle cost",
		Long: `Measure three nodes on this machine: durable writes with three voters against one,
the time from kill -9 of a leader until all its shards take writes, reads while a
node is drained and filled again, and what 64 idle shards cost a node.
About six minutes; --only takes a part of it.`,
		Example: `  lianabench cluster
  lianabench cluster --only moves --moves 6
  lianabench cluster --rounds 3 --failovers 3 -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ids, err := c.validate()
			if err != nil {
				return err
			}
			if c.liana.Addr != "" {
				return errors.New("--liana-addr: this command kills and moves nodes, so it starts its own")
			}
			if err := run.validate(); err != nil {
				return err
			}
			return inLab(&c, "Liana benchmark: three nodes", cmd.OutOrStdout(), func(l *lab) error {
				run.lab, run.ids = l, ids
				run.plan.load = measure.Load{Warmup: time.Second, Duration: 5 * time.Second}
				return run.run(cmd.Context())
			})
		},
	}
	c.addFlags(cmd, nil)
	f := cmd.Flags()
	f.StringSliceVar(&run.only, "only", nil, "parts to measure: "+strings.Join(clusterParts(), ", ")+" (default all)")
	f.IntVar(&run.plan.rounds, "rounds", run.plan.rounds, "turns of each cluster under writes")
	f.IntVar(&run.plan.failovers, "failovers", run.plan.failovers, "how often a leader is killed")
	f.IntVar(&run.plan.moves, "moves", run.plan.moves, "how often a node is drained and filled again")
	f.DurationVar(&run.plan.idleTime, "idle-time", run.plan.idleTime, "how long idle nodes are watched")
	return cmd
}

// clusterParts are the names of what --only takes, in the order of run.
func clusterParts() []string { return []string{"writes", "failover", "moves", "idle"} }

func (r *clusterRun) validate() error {
	for _, name := range r.only {
		if !slices.Contains(clusterParts(), name) {
			return fmt.Errorf("--only: %q is none of %v", name, clusterParts())
		}
	}
	return nil
}

// run goes through the parts that are wanted and returns how many failed.
func (r *clusterRun) run(ctx context.Context) error {
	var wanted []part
	for i, do := range []func(context.Context) error{r.voters, r.failOver, r.readsInMove, r.idle} {
		if name := clusterParts()[i]; len(r.only) == 0 || slices.Contains(r.only, name) {
			wanted = append(wanted, part{name, do})
		}
	}
	return r.lab.parts(ctx, wanted)
}

// clusterShards is how many shards a cluster has where nothing else is said: one number, so that
// what is compared differs in its voters and nodes only.
const clusterShards = 4

// startCluster starts a cluster that the lab looks after.
func (l *lab) startCluster(ctx context.Context, name string, nodes, replication, shards int) (*subject, *target.Cluster, error) {
	dir, err := l.newDir(name)
	if err != nil {
		return nil, nil, err
	}
	o := l.cfg.liana
	o.Shards = cmp.Or(shards, clusterShards)
	l.progress.say("starting %s: %d nodes, %d voters a shard, %d shards", name, nodes, replication, o.Shards)
	c, err := target.StartCluster(ctx, name, dir, nodes, replication, o)
	if err != nil {
		return nil, nil, errors.Join(err, os.RemoveAll(dir))
	}
	return l.look(c, dir), c, nil
}

// voters compares durable writes with one voter and with three.
func (r *clusterRun) voters(ctx context.Context) error {
	mix, err := workload.NewMix("write", r.cfg.seed, 1_000_000, 1_000_000, r.ids)
	if err != nil {
		return err
	}
	c := &contest{name: "Durable likes, one a call", unit: "likes", rounds: r.plan.rounds, load: r.plan.load,
		about: fmt.Sprintf("%d callers over all nodes, closed loop, notes by Zipf 0.99, %s ids", writers, r.ids)}
	for _, of := range []struct {
		name               string
		nodes, replication int
	}{{"three voters", 3, 3}, {"one voter, one node", 1, 1}, {"one voter, three nodes", 3, 1}} {
		s, _, err := r.startCluster(ctx, of.name, of.nodes, of.replication, r.cfg.liana.Shards)
		if err != nil {
			return err
		}
		c.entries = append(c.entries, &entry{label: of.name, subject: s, mix: mix, callers: writers})
	}
	return r.compare(ctx, c)
}

// probers of a failover write for as many users, so that every shard is asked.
const probers = 64

// failOver kills the node that leads most shards and waits until each of many users can
// write again by another node, several times over.
func (r *clusterRun) failOver(ctx context.Context) error {
	_, c, err := r.startCluster(ctx, "failover", 3, 3, r.cfg.liana.Shards)
	if err != nil {
		return err
	}
	var seconds []float64
	for i := range r.plan.failovers {
		took, err := r.failOnce(ctx, c, uint64(i+1))
		if err != nil {
			return err
		}
		r.progress.say("failover %d: all shards took writes after %.2f s", i+1, took.Seconds())
		seconds = append(seconds, took.Seconds())
		if err := c.WaitAtRest(ctx, time.Minute); err != nil {
			return err
		}
	}
	r.Record("failover time after kill -9", "s", seconds...)
	return nil
}

func (r *clusterRun) failOnce(ctx context.Context, c *target.Cluster, round uint64) (time.Duration, error) {
	// Writes go by another node than the one that dies. Asking it first opens what they need.
	victim, err := c.LeaderOfMost(ctx)
	if err != nil {
		return 0, err
	}
	gateway := (victim + 1) % 3
	if _, err := r.allWrite(ctx, c, gateway, 2*round); err != nil {
		return 0, err
	}
	if err := c.CrashNode(victim); err != nil {
		return 0, err
	}
	took, err := r.allWrite(ctx, c, gateway, 2*round+1)
	return took, errors.Join(err, c.RestartNode(ctx, victim))
}

// allWrite has every prober write one like, as often as it takes, and returns the time
// until the last one was through.
func (r *clusterRun) allWrite(ctx context.Context, c *target.Cluster, gateway int, note uint64) (time.Duration, error) {
	begun := time.Now()
	errs := make([]error, probers)
	var wg sync.WaitGroup
	for i := range probers {
		wg.Go(func() {
			errs[i] = target.Poll(ctx, 10*time.Millisecond, 30*time.Second, func(ctx context.Context) error {
				session, err := c.SessionAt(ctx, gateway)
				if err == nil {
					_, err = session.AddEdge(ctx, workload.Edge{Src: uint64(i + 1), Dst: note<<16 | uint64(i), Time: int64(note)})
				}
				return err
			})
		})
	}
	wg.Wait()
	return time.Since(begun), errors.Join(errs...)
}

// readsInMove reads at a fixed rate while nothing moves, and while the replicas of a
// fourth node go elsewhere and come back.
func (r *clusterRun) readsInMove(ctx context.Context) error {
	mix, err := workload.NewMix("has", r.cfg.seed, r.plan.graphUsers, 1_000_000, r.ids)
	if err != nil {
		return err
	}
	s, c, err := r.startCluster(ctx, "moves", 4, 3, 16)
	if err != nil {
		return err
	}
	if err := r.store(ctx, s, mix); err != nil {
		return err
	}
	id, err := c.ID(ctx, 3)
	if err != nil {
		return err
	}
	readers, err := newCrew(ctx, s, mix, 32, 0, 0)
	if err != nil {
		return err
	}
	defer func() { _ = readers.close() }()
	var ratios []float64
	for i := range r.plan.moves {
		begun := cpuOf(s)
		rest, err := r.loadFor(ctx, r.plan.readRate, readers, "reads at rest", func(ctx context.Context) error { return sleep(ctx, 10*time.Second) })
		if err != nil {
			return err
		}
		moved := cpuOf(s)
		moving, err := r.loadFor(ctx, r.plan.readRate, readers, "reads in a move", func(ctx context.Context) error { return awayAndBack(ctx, c, id) })
		if err != nil {
			return err
		}
		ratio := measure.Micros(moving.All(), 99) / measure.Micros(rest.All(), 99)
		r.progress.say("round %d: p99 of reads at rest %s, in a move %s: × %s (%d and %d calls, %.0f s of moving)", i+1, report.Micros(measure.Micros(rest.All(), 99)),
			report.Micros(measure.Micros(moving.All(), 99)), report.Number(ratio), rest.Calls, moving.Calls, moving.Elapsed.Seconds())
		r.progress.say("round %d: the nodes took %.2f processors at rest, %.2f in a move", i+1, (moved-begun).Seconds()/rest.Elapsed.Seconds(), (cpuOf(s)-moved).Seconds()/moving.Elapsed.Seconds())
		if moving.Errors > 0 {
			r.note("Reads in a move: %d failed: %v", moving.Errors, moving.FirstError)
		}
		ratios = append(ratios, ratio)
	}
	r.Record("read p99 during replica moves / baseline", "ratio", ratios...)
	return nil
}

func cpuOf(s *subject) time.Duration { return measure.UsageOf(s.PIDs()...).CPU }

// awayAndBack drains a node and fills it again.
func awayAndBack(ctx context.Context, c *target.Cluster, id string) error {
	for _, step := range []func(context.Context, string) error{c.Drain, c.Activate} {
		if err := step(ctx, id); err != nil {
			return err
		}
		// The catalog's leader looks at its wishes twice a second.
		if err := sleep(ctx, 2*time.Second); err != nil {
			return err
		}
		if err := c.WaitAtRest(ctx, 5*time.Minute); err != nil {
			return err
		}
	}
	return nil
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// idle watches nodes that have nothing to do.
func (r *clusterRun) idle(ctx context.Context) error {
	s, _, err := r.startCluster(ctx, "idle", 3, 3, r.plan.idleShards)
	if err != nil {
		return err
	}
	measure.Settle(s.PIDs(), 10*time.Second)
	pids := s.PIDs()
	before := make([]time.Duration, len(pids))
	for i, pid := range pids {
		before[i] = measure.UsageOf(pid).CPU
	}
	r.progress.say("watching %d idle shards for %v", r.plan.idleShards, r.plan.idleTime)
	if err := sleep(ctx, r.plan.idleTime); err != nil {
		return err
	}
	var shares []float64
	for i, pid := range pids {
		shares = append(shares, 100*(measure.UsageOf(pid).CPU-before[i]).Seconds()/r.plan.idleTime.Seconds())
	}
	r.Record(fmt.Sprintf("CPU per node with %d idle shards", r.plan.idleShards), "% of a core", shares...)
	return nil
}
