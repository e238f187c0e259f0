package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// runConfig holds the flags of the run command.
type runConfig struct {
	harness.Config
	mix       string
	likes     int
	cacheFill time.Duration
	users     int
	notes     int
	callers   int
	batch     int
	rounds    int
	duration  time.Duration
	warmup    time.Duration
	count     int64
	rate      float64
}

func newRunCommand() *cobra.Command {
	var c runConfig
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Compare several systems on one workload mix",
		Long: `Run one workload mix against several systems in alternating rounds.

Mixes:
  app        the tutorial's service: 90% feed pages, 7% list pages, 3% likes and unlikes
  write      adds likes from uniformly chosen users to Zipf(0.99)-distributed notes
  hot        adds likes to a single note
  has        100 membership lookups per call; half of the likes exist
  count      like counts of 100 notes per call
  feed       a synthetic feed workload with 97% reads and 3% writes

Targets:
  liana                one node, through the Go client
  liana-replicated     three nodes with three replicas
  liana-12-shards      the same with 12 shards
  liana-six-nodes      six nodes with three replicas
  liana-gateway        one storage node behind a gateway
  liana-cached         the same with a Redis cache
  liana-unary          one node through plain unary gRPC
  liana-uuid           one node with UUIDs as vertex IDs
  postgres             PostgreSQL with synchronous commits
  postgres-replicated  the same with two standbys, one of which must confirm each commit
  redis-fsync          Redis with appendfsync always
  redis                Redis without persistence
  redis-bitmap         the same with one bitmap per note (requires --ids dense)

With the suffix +cold, a target's files are dropped from the file cache once per
second. With the suffix +empty, a target does not get the likes of --likes.

By default, each caller starts a call when its previous call returns (closed
loop). With --rate, calls are scheduled at a fixed rate, and latency is measured
from the scheduled time (open loop).`,
		Example: `  lianabench run --mix write --targets liana-replicated,postgres-replicated
  lianabench run --mix app --callers 32 --targets liana,postgres,redis-fsync
  lianabench run --mix app --callers 32 --likes 1000000 --targets liana-cached,liana-gateway
  lianabench run --likes 120000000 --targets liana,liana+cold,liana+empty --store-dir /tmp/stores
  lianabench run --mix feed --rate 2000 -o json`,
	}
	bind(cmd, &c.Config, []string{"liana", "redis-fsync", "postgres"}, c.check, c.run)
	f := cmd.Flags()
	f.StringVar(&c.mix, "mix", "write", "workload mix: "+strings.Join(workload.Names(), ", "))
	f.IntVar(&c.likes, "likes", 0, "number of likes to bulk load first, 24 per user (only with --mix app, "+
		"where the default is 10,000,000, or --mix write)")
	f.StringVar(&c.StoreDir, "store-dir", "", storeDirUsage)
	f.DurationVar(&c.cacheFill, "cache-fill", time.Minute,
		"with --mix app, the time limit for reading all notes and users into the cache of liana-cached")
	f.IntVar(&c.users, "users", 0,
		"number of users (default 1,000,000; 8,000 for has and count, 100,000 for feed)")
	f.IntVar(&c.notes, "notes", 0, "number of notes, the posts that users like (default 1,000,000)")
	f.IntVar(&c.callers, "callers", 64, "concurrent callers")
	f.IntVar(&c.batch, "batch", 1, "number of likes per call (only with --mix write or --mix hot)")
	f.IntVar(&c.rounds, "rounds", 5, "number of measurement rounds for each system under test")
	f.DurationVar(&c.duration, "duration", 10*time.Second, "measured duration of each round")
	f.DurationVar(&c.warmup, "warmup", time.Second, "unmeasured warm-up before each round")
	f.Int64Var(&c.count, "count", 0, "maximum number of calls per round (0: unlimited)")
	f.Float64Var(&c.rate, "rate", 0,
		"fixed total rate in calls per second (0: each caller starts a call when its last one returns)")
	return cmd
}

func (c *runConfig) check() error {
	switch {
	case c.callers < 1 || c.callers > 10_000:
		return fmt.Errorf("--callers: %d is out of range (allowed: 1 to 10000)", c.callers)
	case c.rounds < 1 || c.rounds > 1000:
		return fmt.Errorf("--rounds: %d is out of range (allowed: 1 to 1000)", c.rounds)
	case c.duration <= 0 || c.warmup < 0:
		return errors.New("--duration must be positive, and --warmup must not be negative")
	case c.count < 0 || c.rate < 0:
		return errors.New("--count and --rate must not be negative")
	case c.batch < 1 || c.batch > 10_000:
		return fmt.Errorf("--batch: %d is out of range (allowed: 1 to 10000)", c.batch)
	case c.batch > 1 && c.mix != "write" && c.mix != "hot":
		return fmt.Errorf("--batch: not supported by mix %q (supported: write, hot)", c.mix)
	case c.likes != 0 && (c.likes < 1000 || c.likes > 1_000_000_000):
		return fmt.Errorf("--likes: %d is out of range (allowed: 1000 to 1000000000)", c.likes)
	case c.likes != 0 && c.mix != "app" && c.mix != "write":
		return fmt.Errorf("--likes: not supported by mix %q (supported: app, write)", c.mix)
	case c.users != 0 && (c.likes != 0 || c.mix == "app"):
		return errors.New("--users: --likes determines the number of users; remove --users")
	case c.mix != "write" && strings.Contains(strings.Join(c.Targets, ","), "+empty"):
		return errors.New("--targets: +empty needs --mix write")
	}
	return nil
}

// setDefaultSizes applies the selected workload's defaults for --likes, --users and --notes.
func (c *runConfig) setDefaultSizes() {
	if c.mix == "app" {
		c.likes = cmp.Or(c.likes, 10_000_000)
	}
	if c.likes > 0 {
		c.users = (c.likes + workload.LikesPerUser - 1) / workload.LikesPerUser
	}
	if c.users == 0 {
		c.users = map[string]int{"has": 8000, "count": 8000, "feed": 100_000}[c.mix]
	}
	if c.users == 0 {
		c.users = 1_000_000
	}
	if c.notes == 0 {
		c.notes = 1_000_000
	}
}

// run starts and preloads the systems, and compares them under the selected workload.
func (c *runConfig) run(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	c.setDefaultSizes()
	mix, err := workload.NewMix(c.mix, c.Seed, c.users, c.notes, ids)
	if err != nil {
		return err
	}
	c.WriteOnly = mix.Graph == nil
	comparison := &harness.Comparison{
		Name: mix.Name, Description: c.description(), Unit: unitOf(mix.Name), Rounds: c.rounds,
		Load:     measure.Load{Warmup: c.warmup, Duration: c.duration, Count: c.count, Rate: c.rate},
		Equalize: c.WriteOnly && c.likes == 0,
	}
	return h.RunSteps(ctx, []harness.Step{{Name: mix.Name, Run: func(ctx context.Context) error {
		for i, name := range c.Targets {
			e := &harness.Entry{
				Label: name, Mix: mix, Callers: c.callers, BatchSize: c.batch, Cold: strings.HasSuffix(name, "+cold"),
			}
			if c.Liana.Addr != "" {
				e.Salt = uint64(i) // The targets can share a server, so each needs different operations.
			}
			if err := c.start(ctx, h, e); err != nil {
				return err
			}
			comparison.Entries = append(comparison.Entries, e)
		}
		return compareWithHitRates(ctx, h, comparison)
	}}})
}

// start starts the system of e, and gives it the initial data.
func (c *runConfig) start(ctx context.Context, h *harness.Harness, e *harness.Entry) (err error) {
	if c.likes == 0 || strings.Contains(e.Label, "+empty") {
		if e.System, err = h.Start(ctx, e.Label); err != nil {
			return err
		}
		return h.Preload(ctx, e.System, e.Mix)
	}
	// A warm system needs files of its own, because the cold ones drop theirs from the file cache.
	if e.System, err = h.StartLoaded(ctx, e.Label, datasetOf(e.Mix), e.Cold); err != nil {
		return err
	}
	if strings.HasPrefix(e.Label, "liana-cached") && c.mix == "app" {
		return c.fillCache(ctx, h, e)
	}
	return nil
}

const storeDirUsage = "directory in which to keep bulk loaded Liana stores for later runs, on the file system of " +
	"--work-dir"

// datasetOf returns the initial data of a mix, with workload.LikesPerUser likes per user. If the mix
// does not need its graph, the graph is generated only when the likes are loaded.
func datasetOf(m *workload.Mix) harness.Dataset {
	likes := func(emit func(workload.Edge) error) error {
		g := m.Graph
		if g == nil {
			g = workload.NewUniformGraph(m.Seed, m.Users, m.Notes, workload.LikesPerUser)
		}
		return g.Load(m.IDs, emit)
	}
	return harness.Dataset{
		Data: target.Data{Likes: likes, Totals: m.Totals()}, Size: m.Users * workload.LikesPerUser,
		Name: fmt.Sprintf("%s-users-%d-notes-%d-%s-seed-%d", m.Name, m.Users, m.Notes, m.IDs, m.Seed),
	}
}

// fillCache reads every note and user once, as the traffic of the cache's lifetime would have done.
func (c *runConfig) fillCache(ctx context.Context, h *harness.Harness, e *harness.Entry) error {
	sweep, calls := e.Mix.Sweep()
	pool, err := harness.NewPool(ctx, e.System, sweep, c.callers, 0, 0)
	if err != nil {
		return err
	}
	var live atomic.Int64
	defer h.Progress.Track("filling the cache", &live, int64(calls))()
	r, err := measure.Run(ctx, measure.Load{Duration: c.cacheFill, Count: int64(calls), Progress: &live}, pool.Workers)
	h.Record(e.Label+": users read to fill the cache", "%", min(100, 100*float64(r.Calls)/float64(e.Mix.Users)))
	return errors.Join(err, pool.Close())
}

// unitOf returns the unit in which the throughput of the named workload is reported.
func unitOf(mix string) string {
	switch mix {
	case "write", "hot":
		return "likes"
	case "app":
		return "operations"
	case "has":
		return "lookups"
	}
	return "results"
}

func (c *runConfig) description() string {
	loop := "closed loop"
	if c.rate > 0 {
		loop = fmt.Sprintf("open loop at %g calls/s", c.rate)
	}
	size := ""
	if c.batch > 1 {
		size = fmt.Sprintf(", %d likes per call", c.batch)
	}
	if c.likes > 0 {
		size += fmt.Sprintf(", %s likes loaded", report.Number(float64(c.users*workload.LikesPerUser)))
	}
	if c.count > 0 {
		size += fmt.Sprintf(", at most %d calls per round", c.count)
	}
	return fmt.Sprintf("%d callers, %s%s, %s IDs, %v per round", c.callers, loop, size, c.IDs, c.duration)
}

// compareWithHitRates runs a comparison, and reports the hit rate of liana-cached. A low
// rate means that the cache was not filled.
func compareWithHitRates(ctx context.Context, h *harness.Harness, c *harness.Comparison) error {
	i := slices.IndexFunc(c.Entries, func(e *harness.Entry) bool { return strings.HasPrefix(e.Label, "liana-cached") })
	if i < 0 {
		return h.Compare(ctx, c)
	}
	before, err := cacheStats(ctx, c.Entries[i].System)
	if err != nil {
		return err
	}
	if err := h.Compare(ctx, c); err != nil {
		return err
	}
	after, err := cacheStats(ctx, c.Entries[i].System)
	if err != nil {
		return err
	}
	delta := func(name string) float64 { return after[name] - before[name] }
	h.Record(c.Entries[i].Label+": Redis hit rate", "%",
		100*delta("redis hits_total")/max(delta("redis hits_total")+delta("redis misses_total"), 1))
	return nil
}
