package scenario

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
)

// roundsConfig holds the flags for the data and the rounds of the scale-out command.
type roundsConfig struct {
	harness.Config
	likes    int
	rounds   int
	duration time.Duration
}

func (c *roundsConfig) addRoundFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.IntVar(&c.likes, "likes", 240_000, "number of likes to bulk load first, 24 per user")
	f.IntVar(&c.rounds, "rounds", 5, "number of measurement rounds for each load")
	f.DurationVar(&c.duration, "duration", 3*time.Second, "duration of each round")
}

func (c *roundsConfig) checkRounds() error {
	if c.likes < 4000 || c.likes > 100_000_000 {
		return fmt.Errorf("--likes: %d is out of range (allowed: 4000 to 100000000)", c.likes)
	}
	if c.duration <= 0 || c.rounds < 1 {
		return errors.New("--duration and --rounds must be positive")
	}
	return nil
}

// newMix returns the workload for each of several clusters that divide the data.
func (c *roundsConfig) newMix(name string, clusters int, ids workload.IDs) (*workload.Mix, error) {
	likes := c.likes / clusters
	return workload.NewMix(name, c.Seed, likes/workload.LikesPerUser, likes/2, ids)
}

// cachePollTime is how long a cache keeps polling the shards after its last read.
const cachePollTime = 21 * time.Second

// cacheFeedTime covers the delivery of the last writes to other shards, and then to Redis.
const cacheFeedTime = 200 * time.Millisecond

// alternate measures the idle nodes of all runs and warms them up. The runs then take turns in each round.
func (c *roundsConfig) alternate(ctx context.Context, h *harness.Harness, runs []*groupRun) error {
	if runs[0].group.options.Cached { // Polls are a cost of the reads, so they must not count as idle use.
		if err := wait.Sleep(ctx, cachePollTime); err != nil {
			return err
		}
	}

	for _, r := range runs {
		if err := r.prepare(ctx, c.duration/2); err != nil {
			return err
		}
	}

	for _, r := range runs {
		if _, err := r.apply(ctx, c.duration); err != nil {
			return err
		}
	}

	for round := range c.rounds {
		for _, r := range runs {
			if err := r.runRound(ctx, c.duration); err != nil {
				return err
			}
			h.Progress.Logf("%s · %v · %d callers · round %d/%d: %s µs per call on the busiest node",
				r.group.mix.Name, r.group, len(r.workers), round+1, c.rounds, report.Number(r.busiestCPU[round]))
		}
	}

	for _, r := range runs {
		if err := c.profile(ctx, h, r); err != nil {
			return err
		}
	}
	return nil
}

// profile profiles every storage node if the flags ask for that. It uses an extra round, because the
// profiler's own CPU time would distort the results.
func (c *roundsConfig) profile(ctx context.Context, h *harness.Harness, r *groupRun) error {
	if c.ProfileDir == "" {
		return nil
	}
	var pending []func() error
	for _, s := range r.group.systems {
		for i, node := range target.StorageNodes(s.Server) {
			name := fmt.Sprintf("%s-load%d-%s-%d", r.group.mix.Name, r.group.loads, s.Name(), i+1)
			pending = append(pending, h.StartProfile(ctx, name, node, measure.Load{Duration: c.duration}))
		}
	}
	_, err := r.apply(ctx, c.duration)
	for _, finish := range pending {
		err = errors.Join(err, finish())
	}
	return err
}

// A clusterGroup is a set of equal, independent clusters that receive their load at the same time.
type clusterGroup struct {
	clusters int
	nodes    int // per cluster
	options  target.LianaOptions
	mix      *workload.Mix
	systems  []*harness.System
	loads    uint64 // number of loads that have started
}

func (g *clusterGroup) String() string { return fmt.Sprintf("%dx%d-nodes", g.clusters, g.nodes) }

func (g *clusterGroup) cluster(i int) *target.Cluster { return g.systems[i].Server.(*target.Cluster) }

// start starts the clusters with the initial data of g.mix.
func (g *clusterGroup) start(ctx context.Context, h *harness.Harness) error {
	for i := range g.clusters {
		name := fmt.Sprintf("%v-%c", g, 'a'+i)
		dir, err := h.NewDir(name)
		if err != nil {
			return err
		}

		h.Progress.Logf("starting %s", name)
		cluster, err := target.StartCluster(ctx, name, dir, g.nodes, g.options)
		if err != nil {
			return err
		}

		s := h.Register(cluster, dir)
		g.systems = append(g.systems, s)
		if _, err := h.Load(ctx, s, datasetOf(g.mix)); err != nil {
			return err
		}

		if g.mix.Name != "app" {
			continue
		}

		sweep := runConfig{cacheFill: 5 * time.Minute}
		e := &harness.Entry{Label: name, System: s, Mix: g.mix, Callers: 64}
		if g.options.Cached {
			// The nodes share the cache, so the reads of one fill it. Its first reads bypass the cache, because
			// they precede its first poll. It therefore reads everything twice.
			e.System = &harness.System{Server: target.StorageNodes(cluster)[0]}
			if err := sweep.fillCaches(ctx, h, e); err != nil {
				return err
			}
		}
		if err := sweep.fillCaches(ctx, h, e); err != nil {
			return err
		}
	}
	return nil
}

func (g *clusterGroup) pids() (pids []int) {
	for _, s := range g.systems {
		pids = append(pids, s.PIDs()...)
	}
	return pids
}

// cpuDuring returns the CPU seconds that each node has used while f ran, and the seconds that have passed.
func (g *clusterGroup) cpuDuring(f func() error) (used []float64, seconds float64, err error) {
	start := time.Now()
	pids := g.pids()
	used = make([]float64, len(pids))
	for i, pid := range pids {
		used[i] = -measure.UsageOf(pid).CPU.Seconds()
	}
	err = f()
	seconds = time.Since(start).Seconds()
	for i, pid := range pids {
		used[i] += measure.UsageOf(pid).CPU.Seconds()
	}
	return used, seconds, err
}

// idleCores returns the cores that each node uses without load. It takes the median of three samples,
// because one of them may include a garbage collection.
func (g *clusterGroup) idleCores(ctx context.Context, d time.Duration) (cores []float64, _ error) {
	const samples = 3
	byNode := make([][]float64, len(g.pids()))
	for range samples {
		used, seconds, err := g.cpuDuring(func() error { return wait.Sleep(ctx, d/samples) })
		if err != nil {
			return nil, err
		}
		for i := range used {
			byNode[i] = append(byNode[i], used[i]/seconds)
		}
	}
	for _, values := range byNode {
		cores = append(cores, measure.SpreadOf(values).Median)
	}
	return cores, nil
}

// addEvents adds the nodes' event counts, multiplied by sign, to totals.
func (g *clusterGroup) addEvents(ctx context.Context, totals map[string]float64, sign float64) error {
	names := map[string]string{
		"liana_shard_commit_seconds_count":        "entries",
		"liana_shard_appends_received_total":      "appends",
		"liana_store_syncs_total":                 "syncs",
		`liana_peer_calls_total{kind="read"}`:     "peer reads",
		`liana_peer_calls_total{kind="write"}`:    "peer writes",
		`liana_peer_calls_total{kind="delivery"}`: "deliveries",
		`liana_peer_calls_total{kind="control"}`:  "other calls",
		"liana_grpc_frames_total":                 "client frames",
	}

	metrics := slices.Sorted(maps.Keys(names))
	for _, s := range g.systems {
		for _, node := range target.StorageNodes(s.Server) {
			values, err := target.SumMetrics(ctx, node, metrics)
			if err != nil {
				return err
			}
			for i, metric := range metrics {
				totals[names[metric]] += sign * values[i]
			}
		}
	}

	for i := range g.systems {
		if !g.options.Cached {
			break
		}

		stats, err := g.cluster(i).CacheStats(ctx)
		if err != nil {
			return err
		}
		trips, err := g.cluster(i).RedisRoundTrips(ctx)
		if err != nil {
			return err
		}

		totals["Redis round trips"] += sign * trips
		totals["cached lookups"] += sign * stats["reader hits_total"]
		totals["memory hits"] += sign * stats["memory hits_total"]
		totals["Redis hits"] += sign * stats["redis hits_total"]
		totals["Redis misses"] += sign * stats["redis misses_total"]
		totals["uncached lookups"] += sign * stats["reader storage_reads_total"]
	}
	return nil
}

// writeCalls returns the number of write system calls that the nodes have made.
func (g *clusterGroup) writeCalls() float64 { return float64(measure.UsageOf(g.pids()...).WriteCalls) }

// A groupRun holds the rounds of one load on a clusterGroup.
type groupRun struct {
	group   *clusterGroup
	load    concurrency
	pools   []*harness.Pool // one for each cluster
	workers []measure.Worker
	idle    []float64 // cores of each node
	// idleWriteRate is the number of write system calls per second of all nodes without load.
	idleWriteRate float64
	roundResults
}

type roundResults struct {
	total                measure.Result
	totalCPU, busiestCPU []float64   // microseconds per call in each round
	nodeCPU              [][]float64 // the same for each node
	events               map[string]float64
}

// prepare connects the callers, and measures the idle nodes for the duration d.
func (r *groupRun) prepare(ctx context.Context, d time.Duration) (err error) {
	g := r.group
	g.loads++

	for _, s := range g.systems {
		cluster := s.Server.(*target.Cluster)
		if err := cluster.Prepare(ctx); err != nil {
			return err
		}
		if err := cluster.SetClients(r.load.clients); err != nil {
			return err
		}

		pool, err := harness.NewPool(ctx, s, g.mix, r.load.callers, 0, g.loads)
		if err != nil {
			return err
		}
		r.pools = append(r.pools, pool)
		r.workers = append(r.workers, pool.Workers...)
	}

	start := time.Now()
	writes := g.writeCalls()
	r.idle, err = g.idleCores(ctx, d)
	r.idleWriteRate = (g.writeCalls() - writes) / time.Since(start).Seconds()
	return err
}

func (r *groupRun) close() {
	for _, p := range r.pools {
		_ = p.Close() // An error here does not affect the results.
	}
}

// apply runs the callers, and waits for the background work that they cause. Any failed call is an error.
func (r *groupRun) apply(ctx context.Context, d time.Duration) (*measure.Result, error) {
	result, err := measure.Run(ctx, measure.Load{Duration: d}, r.workers)
	if err != nil {
		return nil, err
	}
	if result.Errors > 0 {
		return nil, fmt.Errorf("%d calls to %v failed; first error: %w", result.Errors, r.group, result.FirstError)
	}

	if r.group.options.Cached {
		// The nodes may not be idle until their polls stop. Waiting for that would charge a short round with
		// cachePollTime of polls, and the next round would start with a cold cache.
		return result, wait.Sleep(ctx, cacheFeedTime)
	}

	if !measure.WaitIdle(r.group.pids(), harness.IdleTimeout) {
		return nil, fmt.Errorf("%v was still busy %v after its load", r.group, harness.IdleTimeout)
	}
	return result, nil
}

func (r *groupRun) runRound(ctx context.Context, d time.Duration) error {
	g := r.group
	if r.events == nil {
		r.events = map[string]float64{}
	}

	if err := g.addEvents(ctx, r.events, -1); err != nil {
		return err
	}

	var result *measure.Result
	writes := g.writeCalls()
	used, seconds, err := g.cpuDuring(func() (err error) {
		result, err = r.apply(ctx, d)
		return err
	})
	if err != nil {
		return err
	}

	r.events["write syscalls"] += g.writeCalls() - writes - r.idleWriteRate*seconds
	for i := range used {
		used[i] = (used[i] - r.idle[i]*seconds) * 1e6 / float64(max(result.Issued, 1))
	}

	total, busiest := sumAndBusiest(used, g.nodes)
	r.totalCPU = append(r.totalCPU, total)
	r.busiestCPU = append(r.busiestCPU, busiest)
	r.nodeCPU = append(r.nodeCPU, used)
	r.total.Merge(result)
	return g.addEvents(ctx, r.events, 1)
}

// sumAndBusiest returns the sum of the nodes' costs, and the mean of each cluster's highest one. The highest
// cost overall would make a control look worse than it is, because its clusters get unequal shares of the calls.
func sumAndBusiest(costs []float64, clusterNodes int) (sum, busiest float64) {
	for _, cost := range costs {
		sum += cost
	}
	for cluster := range slices.Chunk(costs, clusterNodes) {
		busiest += slices.Max(cluster)
	}
	return sum, busiest / float64(len(costs)/clusterNodes)
}

// verify checks pages after the first load of app. The callers of later loads do not know all earlier writes.
func (r *groupRun) verify(ctx context.Context) error {
	g := r.group
	if g.mix.Name != "app" || g.loads > 1 {
		return nil
	}
	for i, pool := range r.pools {
		e := harness.Entry{Label: g.systems[i].Name(), Mix: g.mix, Pool: pool}
		if err := e.Verify(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (r *groupRun) row(load string) report.ScaleOutRow {
	perCall := map[string]float64{}
	for name, n := range r.events { // any order: the names are distinct
		perCall[name] = n / float64(max(r.total.Issued, 1))
	}

	byNode := make([]float64, len(r.idle))
	for _, round := range r.nodeCPU {
		for i, used := range round {
			byNode[i] += used / float64(len(r.nodeCPU))
		}
	}

	latency := r.total.All()
	return report.ScaleOutRow{
		Mix:        r.group.mix.Name,
		Load:       load,
		Clusters:   r.group.clusters,
		Nodes:      r.group.nodes,
		TotalCPU:   measure.SpreadOf(r.totalCPU),
		BusiestCPU: measure.SpreadOf(r.busiestCPU),
		Rate:       float64(r.total.Calls) / r.total.Elapsed.Seconds(),
		P50:        measure.Micros(latency, 50),
		P99:        measure.Micros(latency, 99),
		Events:     perCall,
		NodeCPU:    byNode,
		HitPercent: hitPercent(r.events),
	}
}

// hitPercent returns report.ScaleOutRow.HitPercent. A lookup counts as cached even if its entry had to be
// loaded first, so the share of such lookups alone would be high right after a flush.
func hitPercent(events map[string]float64) *float64 {
	found := events["memory hits"] + events["Redis hits"]
	entries := found + events["Redis misses"]
	lookups := events["cached lookups"] + events["uncached lookups"]
	if entries == 0 || lookups == 0 {
		return nil
	}
	return new(100 * found / entries * events["cached lookups"] / lookups)
}
