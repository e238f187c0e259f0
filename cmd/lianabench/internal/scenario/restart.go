package scenario

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/wait"
)

const (
	restartMemoryMiB = 2048
	// restartBytesPerLike estimates the disk space for four replicas, their logs and temporary files.
	restartBytesPerLike = 400
	// restartCallers is large enough that the load keeps its rate during an election.
	restartCallers     = 1024
	restartCallTimeout = 10 * time.Second
	catchUpTimeout     = 15 * time.Minute

	appliedMetric   = "liana_shard_applied_index"
	logBytesMetric  = "liana_shard_raft_log_bytes"
	snapshotsMetric = "liana_shard_snapshots_applied_total"
)

type restartConfig struct {
	harness.Config
	likes    int
	missed   int
	rate     float64
	downtime time.Duration
}

func newRestartCommand() *cobra.Command {
	var c restartConfig
	c.Liana.MemoryMiB = restartMemoryMiB
	cmd := &cobra.Command{
		Use:   "restart",
		Short: "Measure how fast restarted nodes catch up, and check that they need no snapshot",
		Long: `Bulk load three voters and a read replica. Stop a voter and the read replica,
write --missed likes as fast as possible, and change the leader halfway. Then
remove the read replica's node, and restart the three others in turn under
--rate likes per second.

The command fails if a replica needs a snapshot or a call fails. It prints the
report in any case.`,
		Example: `  lianabench restart -o json > restart.json
  lianabench restart --missed 0     # only the rolling restart
  lianabench restart --downtime 0   # only the missed likes
  lianabench restart --likes 100000 --missed 20000 --rate 200 --downtime 5s`,
	}
	bind(cmd, &c.Config, nil, c.check, c.run)

	f := cmd.Flags()
	f.IntVar(&c.likes, "likes", 50_000_000, "number of likes to load before the run")
	f.IntVar(&c.missed, "missed", 3_000_000, "number of likes that a voter and a read replica miss")
	f.Float64Var(&c.rate, "rate", 2000, "likes per second during the rolling restart")
	f.DurationVar(&c.downtime, "downtime", 2*time.Minute, "how long each node is down in the rolling restart")
	f.StringVar(&c.Liana.LogDir, "log-dir", "", "directory in which to keep the logs of the nodes")
	return cmd
}

func (c *restartConfig) check() error {
	switch {
	case c.likes < 10_000 || c.likes > 1_000_000_000:
		return errors.New("--likes must be between 10000 and 1000000000")
	case c.missed < 0 || c.missed > 1_000_000_000:
		return errors.New("--missed must be between 0 and 1000000000")
	case !(c.rate >= 1 && c.rate <= 1_000_000):
		return errors.New("--rate must be between 1 and 1000000")
	case c.downtime < 0 || c.downtime > time.Hour:
		return errors.New("--downtime must be between 0 and 1h")
	case c.missed == 0 && c.downtime == 0:
		return errors.New("--missed and --downtime cannot both be 0")
	case c.missed > 0 && c.Liana.Shards > 1:
		return errors.New("with several shards, every node has voters; remove --shards or add --missed 0")
	}

	if err := datadir.CheckLocalPath("--log-dir", c.Liana.LogDir); err != nil {
		return err
	}
	return checkFreeDisk(c.WorkDir, restartBytesPerLike*uint64(c.likes+c.missed))
}

func (c *restartConfig) run(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	if c.Liana.LogDir != "" {
		if err := os.MkdirAll(c.Liana.LogDir, 0o755); err != nil {
			return fmt.Errorf("--log-dir: %w", err)
		}
	}
	c.Liana.StablePorts = true

	// This command line has no paths, so the report can be published.
	h.Report.Command = fmt.Sprintf("lianabench restart --likes %d --missed %d --rate %v --downtime %v "+
		"--memory-mib %d --shards %d --ids %s --seed %d",
		c.likes, c.missed, c.rate, c.downtime, c.Liana.MemoryMiB, c.Liana.Shards, c.IDs, c.Seed)

	users := (c.likes + workload.LikesPerUser - 1) / workload.LikesPerUser
	mix, err := workload.NewMix("write", c.Seed, users, c.likes/soakLikesPerNote, ids)
	if err != nil {
		return err
	}

	// Only the step sees a cancellation, so an interrupted run still has a report.
	r := &restartRun{restartConfig: c, h: h, mix: mix}
	return h.RunSteps(context.WithoutCancel(ctx), []harness.Step{{
		Name: "restart",
		Run:  func(context.Context) error { return r.execute(ctx) },
	}})
}

type restartRun struct {
	*restartConfig
	h       *harness.Harness
	mix     *workload.Mix
	system  *harness.System
	cluster *target.Cluster
	// missedGoals holds the failures that do not keep the rest of the run from being measured.
	missedGoals []error
}

func (r *restartRun) execute(ctx context.Context) (err error) {
	defer func() { err = errors.Join(append(r.missedGoals, err)...) }()

	if r.system, err = r.h.Start(ctx, "liana-replicated"); err != nil {
		return err
	}
	r.cluster = r.system.Server.(*target.Cluster)

	// The read replica joins before the load, because the default rate of snapshots would take much longer.
	var readReplica int
	if r.missed > 0 {
		if readReplica, err = r.cluster.AddNode(ctx); err != nil {
			return fmt.Errorf("add a node: %w", err)
		}
	}
	if _, err := r.h.Load(ctx, r.system, datasetOf(r.mix)); err != nil {
		return err
	}

	if r.missed > 0 {
		if err := r.missLikes(ctx, readReplica); err != nil {
			return err
		}
		if err := r.cluster.RemoveLastNode(ctx); err != nil {
			return fmt.Errorf("remove the read replica's node: %w", err)
		}
	}
	if r.downtime == 0 {
		return nil
	}
	return r.restartInTurn(ctx)
}

// missLikes makes a voter and the read replica miss r.missed likes and a change of the leader.
func (r *restartRun) missLikes(ctx context.Context, readReplica int) error {
	switch ok, err := r.cluster.HasOnlyReadReplicas(ctx, readReplica); {
	case err != nil:
		return err
	case !ok:
		return errors.New("the fourth node has a voter or no read replica; check --read-replicas and the disk space")
	}

	leader, err := r.cluster.Voter(ctx, true)
	if err != nil {
		return err
	}
	voter := (leader + 1) % 3
	if err := errors.Join(r.cluster.StopNode(voter), r.cluster.StopNode(readReplica)); err != nil {
		return err
	}

	start := time.Now()
	if err := r.fill(ctx, r.missed/2, 1); err != nil {
		return err
	}
	if err := target.Poll(ctx, time.Second, time.Minute, r.cluster.ChangeLeaders); err != nil {
		return fmt.Errorf("change the leader: %w", err)
	}
	if err := r.fill(ctx, r.missed-r.missed/2, 2); err != nil {
		return err
	}
	r.h.Record("missed likes: downtime", "s", time.Since(start).Seconds())

	// Both nodes start at once, because the cluster would replace one that stays down for five minutes.
	var results [2]catchUp
	var errs [2]error
	var wg sync.WaitGroup
	for i, node := range []int{voter, readReplica} {
		wg.Go(func() { results[i], errs[i] = r.restart(ctx, node, leader) })
	}
	wg.Wait()
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}

	r.record("missed likes, voter", results[0])
	r.record("missed likes, read replica", results[1])
	return nil
}

func (r *restartRun) fill(ctx context.Context, likes int, salt uint64) error {
	_, _, err := r.h.Fill(ctx, r.system, likes, r.mix.Writes(likes, salt))
	return err
}

// restartInTurn restarts each node under load, starting with the leader.
func (r *restartRun) restartInTurn(ctx context.Context) error {
	first, err := r.cluster.Voter(ctx, true)
	if err != nil {
		return err
	}

	stop, err := r.startLoad(ctx)
	if err != nil {
		return err
	}
	defer stop()

	if err := wait.Sleep(ctx, r.downtime/10); err != nil { // The first stop must find calls in flight.
		return err
	}
	for i := range 3 {
		node := (first + i) % 3
		r.h.Progress.Logf("stopping node %d for %v", node+1, r.downtime)
		if err := errors.Join(r.cluster.StopNode(node), wait.Sleep(ctx, r.downtime)); err != nil {
			return err
		}

		result, err := r.restart(ctx, node, (node+1)%3)
		if err != nil {
			return err
		}
		r.record(fmt.Sprintf("rolling restart, step %d", i+1), result)
	}
	return nil
}

// startLoad adds likes at a fixed rate until stop is called, which records the results.
func (r *restartRun) startLoad(ctx context.Context) (stop func(), err error) {
	pool, err := harness.NewPool(ctx, r.cluster, r.mix, restartCallers, 1, 3)
	if err != nil {
		return nil, err
	}

	var mu sync.Mutex
	var failures []error
	latencies := measure.NewHistogram()
	load := measure.Load{
		Duration: 24 * time.Hour,
		Rate:     r.rate,
		Timeout:  restartCallTimeout,
		Observe: func(latency time.Duration, err error) {
			mu.Lock()
			defer mu.Unlock()

			measure.RecordLatency(latencies, latency)
			if err != nil {
				failures = append(failures, err)
			}
		},
	}

	ctx, cancel := context.WithCancel(ctx)
	start := time.Now()
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = measure.Run(ctx, load, pool.Workers) }) // It ends only when it is canceled.

	return func() {
		cancel()
		wg.Wait()

		calls := float64(latencies.TotalCount())
		r.h.Record("rolling restart: calls", "calls", calls)
		r.h.Record("rolling restart: rate", "calls/s", calls/time.Since(start).Seconds())
		r.h.Record("rolling restart: failed calls", "calls", float64(len(failures)))
		r.h.Record("rolling restart: p50", "ms", measure.Micros(latencies, 50)/1000)
		r.h.Record("rolling restart: p99", "ms", measure.Micros(latencies, 99)/1000)
		r.h.Record("rolling restart: slowest call", "ms", measure.Micros(latencies, 100)/1000)

		r.missedGoals = append(r.missedGoals, pool.Close())
		if len(failures) > 0 {
			err := fmt.Errorf("%d calls failed; the first: %w", len(failures), failures[0])
			r.missedGoals = append(r.missedGoals, err)
		}
	}, nil
}

// catchUp describes the return of one node.
type catchUp struct {
	elapsed   time.Duration
	logBytes  float64 // on another node, at the end of the outage
	snapshots float64
}

// restart starts a stopped node. It waits until that node has applied what the running node other had at that
// time, and passes the probe for rollouts. The probe alone ignores read replicas, and allows for some lag.
func (r *restartRun) restart(ctx context.Context, node, other int) (catchUp, error) {
	nodes := target.StorageNodes(r.cluster)
	goal, err := target.SumMetrics(ctx, nodes[other], []string{appliedMetric, logBytesMetric})
	if err != nil {
		return catchUp{}, err
	}

	start := time.Now()
	if err := r.cluster.RestartNode(ctx, node); err != nil {
		return catchUp{}, err
	}

	err = target.Poll(ctx, 200*time.Millisecond, catchUpTimeout, func(ctx context.Context) error {
		own, err := target.SumMetrics(ctx, nodes[node], []string{appliedMetric})
		if err == nil && own[0] < goal[0] {
			return fmt.Errorf("node %d has applied %v of %v entries", node+1, own[0], goal[0])
		}
		return err
	})
	if err != nil {
		return catchUp{}, err
	}
	if err := r.cluster.AwaitCaughtUp(ctx, node, catchUpTimeout); err != nil {
		return catchUp{}, err
	}
	elapsed := time.Since(start)

	own, err := target.SumMetrics(ctx, nodes[node], []string{snapshotsMetric})
	if err != nil {
		return catchUp{}, err
	}
	return catchUp{elapsed: elapsed, logBytes: goal[1], snapshots: own[0]}, nil
}

func (r *restartRun) record(name string, c catchUp) {
	r.h.Progress.Logf("%s: caught up in %.1f s with %v snapshots", name, c.elapsed.Seconds(), c.snapshots)
	r.h.Record(name+": catch-up time", "s", c.elapsed.Seconds())
	r.h.Record(name+": Raft log", "MiB", c.logBytes/(1<<20))
	r.h.Record(name+": snapshots", "snapshots", c.snapshots)

	if c.snapshots > 0 {
		r.missedGoals = append(r.missedGoals, fmt.Errorf("%s: the node needed %v snapshots", name, c.snapshots))
	}
}
