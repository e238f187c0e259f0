package scenario

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
)

// cacheScenario measures reads through gateways that cache in Redis.
type cacheScenario struct {
	h            *harness.Harness
	ids          workload.IDs
	load         measure.Load
	rounds       int
	users        int // number of users, each with 128 likes
	notes        int
	rate         float64 // calls per second during the Redis outage
	outageTime   time.Duration
	recoveryTime time.Duration // wait after an outage; the circuit breaker stays open for up to 5 s
}

func newCacheCommand() *cobra.Command {
	var c harness.Config
	run := cacheScenario{load: measure.Load{Warmup: 2 * time.Second}, outageTime: 8 * time.Second,
		recoveryTime: 6 * time.Second}
	cmd := &cobra.Command{
		Use:   "cache",
		Short: "Compare cached reads through gateways with direct reads from Redis",
		Long: `Compare batches of 100 reads from the Redis and memory tiers of a gateway with
pipelined GETBIT and GET commands on the same Redis server. Also measure reads
of one hot note and latency during a Redis outage. The run takes about three
minutes. To compare a gateway with and without Redis, see "lianabench run".`,
		Example: `  lianabench cache
  lianabench cache --rounds 5 --seconds 5s -o json`,
	}
	cmd.PreRun = func(*cobra.Command, []string) {
		c.IDs = "dense" // Redis bitmaps require dense IDs.
		// Collect garbage less often. This process has a tiny live heap, so gRPC allocations would
		// trigger constant collections. The Redis client that serves as the baseline does not
		// allocate and is unaffected.
		debug.SetGCPercent(1000)
	}
	bind(cmd, &c, nil, nil, run.run)
	f := cmd.Flags()
	f.IntVar(&run.rounds, "rounds", 3, "number of measurement rounds for each system under test")
	f.DurationVar(&run.load.Duration, "seconds", 3*time.Second, "duration of each round")
	f.IntVar(&run.users, "users", 2000, "number of users to preload, with 128 likes each")
	f.IntVar(&run.notes, "notes", 10_000, "number of notes (the posts that users like)")
	f.Float64Var(&run.rate, "rate", 500, "read calls per second during the simulated Redis outage")
	return cmd
}

func (r *cacheScenario) run(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	r.h, r.ids = h, ids
	h.Config.PoolSize = 1 // The direct client reads on connections of its own, so a trial would be useless.
	return h.RunSteps(ctx, []harness.Step{{Name: "reads through gateways", Run: r.measureGateways}})
}

// cacheBackends holds the Redis server and storage node that the gateways share.
type cacheBackends struct {
	redis     *harness.System
	storage   *harness.System
	redisAddr string
}

// startBackends starts Redis and a storage node that publishes changes to Redis. The same Redis
// server holds the data for the baseline, which reads Redis without a gateway.
func (r *cacheScenario) startBackends(ctx context.Context) (backends cacheBackends, err error) {
	if backends.redis, err = r.h.Start(ctx, "redis-bitmap"); err != nil {
		return backends, err
	}
	if backends.redisAddr, err = target.RedisAddr(backends.redis.Server); err != nil {
		return backends, err
	}
	liana := r.h.Config.Liana
	r.h.Config.Liana.Args = []string{"--redis", backends.redisAddr}
	backends.storage, err = r.h.Start(ctx, "liana")
	r.h.Config.Liana = liana
	return backends, err
}

// startGateway starts a gateway that joins the storage node.
func (r *cacheScenario) startGateway(
	ctx context.Context, backends *cacheBackends, name string, args ...string) (*harness.System, error,
) {
	dir, err := r.h.NewDir(name)
	if err != nil {
		return nil, err
	}
	o := r.h.Config.Liana
	o.Args = args
	server, err := target.StartGateway(ctx, name, dir, backends.storage.Server, o)
	if err != nil {
		return nil, err
	}
	return r.h.Register(server, dir), nil
}

const (
	directLabel = "direct Redis client"
	redisTier   = "gateway, from Redis"
	memoryTier  = "gateway, from memory"
)

// measureGateways compares gateways with different cache tiers.
func (r *cacheScenario) measureGateways(ctx context.Context) error {
	backends, err := r.startBackends(ctx)
	if err != nil {
		return err
	}
	has, err := workload.NewMix("has", r.h.Config.Seed, r.users, r.notes, r.ids)
	if err != nil {
		return err
	}
	for _, s := range []*harness.System{backends.redis, backends.storage} {
		if err := r.h.Preload(ctx, s, has); err != nil {
			return err
		}
	}
	noMemoryConfig := filepath.Join(backends.storage.Dir, "no-memory-tier.yaml")
	if err := os.WriteFile(noMemoryConfig, []byte("cache: {memory_percent: 0}\n"), 0o600); err != nil {
		return err
	}
	fromRedis, err := r.startGateway(ctx, &backends, redisTier, "--redis", backends.redisAddr, "--config",
		noMemoryConfig)
	if err != nil {
		return err
	}
	fromMemory, err := r.startGateway(ctx, &backends, memoryTier, "--redis", backends.redisAddr)
	if err != nil {
		return err
	}
	for _, s := range []*harness.System{fromRedis, fromMemory} {
		if err := r.warm(ctx, s); err != nil {
			return err
		}
	}
	if err := r.measureHits(ctx, has, backends.redis, fromRedis, fromMemory); err != nil {
		return err
	}
	if err := r.measureHotNote(ctx, fromMemory); err != nil {
		return err
	}
	without, err := r.startGateway(ctx, &backends, "gateway without Redis")
	if err != nil {
		return err
	}
	return r.measureRedisOutage(ctx, backends.redis, has, fromMemory, without)
}

// cacheCallers is the number of concurrent readers.
const cacheCallers = 16

// positionPollDelay gives a gateway time to fetch the shards' latest positions. The
// gateway needs them to check that cached entries are fresh, and bypasses the cache until it has them.
const positionPollDelay = time.Second

// warm fills the caches by reading all data several times. The first pass only makes the gateway
// fetch the positions that it needs to check freshness. Later passes populate Redis and then
// the gateway's in-memory cache.
func (r *cacheScenario) warm(ctx context.Context, s *harness.System) error {
	for range 4 {
		if err := errors.Join(r.readAll(ctx, s), wait.Sleep(ctx, positionPollDelay)); err != nil {
			return err
		}
	}
	return nil
}

// readAll reads the likes of each user and the like count of each note once.
func (r *cacheScenario) readAll(ctx context.Context, s *harness.System) error {
	session, err := s.Session(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close() }()
	ids, counts := make([]uint64, 100), make([]uint64, 100)
	for first := 0; first < r.notes; first += len(ids) {
		for i := range ids {
			ids[i] = r.ids.Space(r.notes).ID((first + i) % r.notes)
		}
		if err := session.CountEdges(ctx, true, ids, counts); err != nil {
			return err
		}
	}
	for user := range r.users {
		if err := session.HasEdges(ctx, r.ids.Space(r.users).ID(user), ids[:1], make([]bool, 1)); err != nil {
			return err
		}
	}
	return nil
}

// measureHits compares direct Redis reads with reads from each gateway cache tier when all data is cached.
func (r *cacheScenario) measureHits(
	ctx context.Context, has *workload.Mix, redis, fromRedis, fromMemory *harness.System,
) error {
	count, err := workload.NewMix("count", r.h.Config.Seed, r.users, r.notes, r.ids)
	if err != nil {
		return err
	}
	description := fmt.Sprintf(
		"%d callers, closed loop, %d users with 128 likes each, %d notes; the direct client pipelines 50 ",
		cacheCallers, r.users, r.notes)
	entries := func(mix *workload.Mix) []*harness.Entry {
		return []*harness.Entry{
			{Label: directLabel, System: redis, Mix: mix, Callers: cacheCallers},
			{Label: redisTier, System: fromRedis, Mix: mix, Callers: cacheCallers},
			{Label: memoryTier, System: fromMemory, Mix: mix, Callers: cacheCallers},
		}
	}
	err = r.h.Compare(ctx, &harness.Comparison{Name: "HasEdges, 100 per call", Unit: "results", Rounds: r.rounds,
		Load: r.load, Description: description + "GETBIT", Entries: entries(has)})
	if err != nil {
		return err
	}
	return r.h.Compare(ctx, &harness.Comparison{
		Name: "CountEdgesBatch, 100 per call", Unit: "results", Rounds: r.rounds,
		Load: r.load, Description: description + "GET", Entries: entries(count),
	})
}

// noteReader is a measure.Worker that reads the like count of one note.
type noteReader struct {
	session target.Session
	note    uint64
	count   [1]uint64
}

func (n *noteReader) Prepare() {}

func (n *noteReader) Run(ctx context.Context) (measure.Outcome, error) {
	return measure.Outcome{Units: 1}, n.session.CountEdges(ctx, true, []uint64{n.note}, n.count[:])
}

// measureHotNote has 64 clients read the same note through a gateway, and counts the reads that
// reach Redis and storage.
func (r *cacheScenario) measureHotNote(ctx context.Context, gateway *harness.System) error {
	const readers = 64
	var workers []measure.Worker
	for range readers {
		s, err := gateway.Session(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = s.Close() }()
		workers = append(workers, &noteReader{session: s, note: r.ids.Space(r.notes).ID(0)})
	}
	// Warm up, so that the gateway detects the hot key.
	if _, err := measure.Run(ctx, measure.Load{Duration: r.load.Duration}, workers); err != nil {
		return err
	}
	before, err := cacheStats(ctx, gateway)
	if err != nil {
		return err
	}
	start := time.Now()
	result, err := measure.Run(ctx, measure.Load{Duration: 3 * r.load.Duration}, workers)
	if err != nil {
		return err
	}
	after, err := cacheStats(ctx, gateway)
	if err != nil {
		return err
	}
	elapsed := time.Since(start).Seconds()
	delta := func(name string) float64 { return (after[name] - before[name]) / elapsed }
	r.h.Record("hot note: client reads", "per second", result.Rate())
	r.h.Record("hot note: Redis reads", "per second", delta("redis hits_total")+delta("redis misses_total"))
	r.h.Record("hot note: storage reads", "per second", delta("reader storage_reads_total"))
	return nil
}

func cacheStats(ctx context.Context, s *harness.System) (map[string]float64, error) {
	provider, ok := s.Server.(target.CacheStatsProvider)
	if !ok {
		return nil, fmt.Errorf("%s does not report cache stats", s.Name())
	}
	stats, err := provider.CacheStats(ctx)
	if err != nil {
		return nil, err
	}
	// A missing counter would be reported as zero reads.
	for _, name := range []string{
		"redis hits_total", "redis misses_total", "reader hits_total", "reader storage_reads_total",
	} {
		if _, ok := stats[name]; !ok {
			return nil, fmt.Errorf("%s does not report the cache statistic %q", s.Name(), name)
		}
	}
	return stats, nil
}

// measureRedisOutage compares the read latency of a gateway whose Redis server is suspended with
// that of a gateway without Redis.
func (r *cacheScenario) measureRedisOutage(
	ctx context.Context, redis *harness.System, mix *workload.Mix, with, without *harness.System,
) error {
	var pools [2]*harness.Pool
	for i, s := range []*harness.System{with, without} {
		c, err := harness.NewPool(ctx, s, mix, cacheCallers, 0, 0)
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }()
		pools[i] = c
	}
	// readDuring reads through a pool at a fixed rate while the given processes are suspended.
	readDuring := func(pool *harness.Pool, pids ...int) (*measure.Result, error) {
		for _, pid := range pids {
			if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
				return nil, fmt.Errorf("suspend Redis: %w", err)
			}
			defer func() { _ = syscall.Kill(pid, syscall.SIGCONT) }()
		}
		return measure.Run(ctx, measure.Load{Duration: r.outageTime, Rate: r.rate}, pool.Workers)
	}
	var ratios []float64
	for i := range r.rounds {
		baseline, err := readDuring(pools[1])
		if err != nil {
			return err
		}
		outage, err := readDuring(pools[0], redis.PIDs()...)
		if err != nil {
			return err
		}
		ratio := measure.Micros(outage.All(), 99) / measure.Micros(baseline.All(), 99)
		r.h.Progress.Logf(
			"round %d: read p99 is %s without Redis and %s with Redis suspended, ratio %s (%d and %d calls)", i+1,
			report.Micros(measure.Micros(baseline.All(), 99)), report.Micros(measure.Micros(outage.All(), 99)),
			report.Number(ratio), baseline.Calls, outage.Calls)
		if outage.Errors > 0 {
			r.h.Notef("%d reads failed while Redis was suspended: %v", outage.Errors, outage.FirstError)
		}
		ratios = append(ratios, ratio)
		if err := wait.Sleep(ctx, r.recoveryTime); err != nil {
			return err
		}
	}
	r.h.Record("read p99 with Redis suspended / without Redis", "ratio", ratios...)
	return nil
}
