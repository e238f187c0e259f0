package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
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
	mixes      []string
	age        int
	likes      int
	cacheFill  time.Duration
	fillCalls  uint
	users      int
	notes      int
	callers    int
	mixCallers map[string]int // overrides callers for some mixes
	batch      int
	rounds     int
	duration   time.Duration
	warmup     time.Duration
	count      int64
	rate       float64
	poisson    bool
	drive      string   // the target of which this process is the driver, if any
	allTargets []string // includes those of the other drivers
}

func newRunCommand() *cobra.Command {
	var c runConfig
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Compare several systems on one workload mix",
		Long: `Run one workload mix against several systems in alternating rounds.

Mixes:
  example    the Spring example: 86% feed pages with reactions, each followed by a view,
             7% list pages, 4% likes, unlikes and reactions, 3% authors' totals and rankings
  app        a simple like service: 90% feed pages, 7% list pages, 3% likes and unlikes
  write      adds likes from uniformly chosen users to Zipf(0.99)-distributed notes
  batch      the same in batches of 1,000
  churn      the same in sessions and with return_count; one call in six is an unlike
  likers     the same as write, but every other call reads a note's 20 newest likers
  hot        adds likes to a single note
  has        100 membership lookups per call; half of the likes exist
  count      like counts of 100 notes per call
  feed       a synthetic feed workload with 97% reads and 3% writes
  counters   INCR of uniformly chosen keys over the Redis protocol, with a connection per
             caller; --notes is the number of keys, and --batch the length of a pipeline

With --likes, --mix accepts a list. The mixes then run one after the other on the
same servers. app must be the first, because it checks the data. example runs alone.

Targets:
  liana                one node, through the Go client
  liana-replicated     three nodes with three replicas
  liana-12-shards      the same with 12 shards
  liana-cached         three nodes with three replicas and a Redis cache
  liana-unary          one node through plain unary gRPC
  liana-uuid           one node with UUIDs as vertex IDs
  postgres             PostgreSQL with synchronous commits
  postgres-replicated  the same with two standbys, one of which must confirm each commit
  mysql                MySQL with InnoDB and synchronous commits
  mysql-direct         the same with O_DIRECT, which bypasses the file cache
  valkey-fsync         Valkey with appendfsync always
  redis-fsync          Redis with appendfsync always
  redis                Redis without persistence
  redis-bitmap         the same with one bitmap per note (requires --ids dense)

Suffixes of a target:
  +cold      its files are dropped from the file cache once per second
  +evicted   its files are dropped from the file cache before each round
  +empty     it does not get the likes of --likes and --age
  +unaged    it does not get the likes of --age
  +baseline  it runs the server and the client of the build in --baseline
  +java      the Java client makes the calls of the example
  +unhidden  it has no hidden users
  +periods   the example also keeps daily views, their ranking and authors' views
  +tls       Liana uses TLS for clients and between nodes, and an API key
  +linearizable
             the users of app and example keep no token, and read linearizably

By default, each caller starts a call when its previous call returns (closed
loop). With --rate, calls are scheduled at a fixed rate, and latency is measured
from the scheduled time (open loop).`,
		Example: `  lianabench run --mix write --targets liana-replicated,postgres-replicated
  lianabench run --mix example --targets liana,postgres,redis-fsync
  lianabench run --mix app --callers 32 --likes 1000000 --targets liana-cached,liana-replicated
  lianabench run --likes 120000000 --targets liana,liana+cold,liana+empty --store-dir /tmp/stores
  lianabench run --mix feed --rate 2000 -o json`,
	}
	check := func() error {
		if !cmd.Flags().Changed("callers") {
			c.mixCallers = map[string]int{"example": 32, "app": 32, "batch": 16}
		}
		return c.check()
	}
	bind(cmd, &c.Config, []string{"liana", "redis-fsync", "postgres"}, check, c.run)
	c.addFlags(cmd)
	return cmd
}

func (c *runConfig) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringSliceVar(&c.mixes, "mix", []string{"write"}, "workload mix: "+strings.Join(workload.Names(), ", "))
	f.IntVar(&c.likes, "likes", 0,
		"number of likes to bulk load first, 24 per user (default for example: 2,000,000; for app: 10,000,000)")
	f.IntVar(&c.age, "age", 0, "number of likes to add with ordinary writes after the bulk load")
	f.StringVar(&c.StoreDir, "store-dir", "", storeDirUsage)
	f.DurationVar(&c.cacheFill, "cache-fill", time.Minute,
		"time limit for reading all notes and users into each cache before example, app and churn")
	f.UintVar(&c.fillCalls, "cache-fill-calls", 0,
		"limit on the calls that fill each cache; a call reads one user (0: unlimited)")
	f.IntVar(&c.users, "users", 0,
		"number of users (default 1,000,000; 8,000 for has and count, 100,000 for feed)")
	f.IntVar(&c.notes, "notes", 0,
		"number of notes, the posts that users like (default 1,000,000; a tenth of --likes for example)")
	f.IntVar(&c.callers, "callers", 64,
		"concurrent callers; without this flag, example and app have 32, and batch has 16")
	f.IntVar(&c.batch, "batch", 1, "number of likes or increments per call (only with --mix write, hot or counters)")
	f.IntVar(&c.rounds, "rounds", 5, "number of measurement rounds for each system under test")
	f.DurationVar(&c.duration, "duration", 10*time.Second, "measured duration of each round")
	f.DurationVar(&c.warmup, "warmup", time.Second, "unmeasured warm-up before each round")
	f.Int64Var(&c.count, "max-calls", 0, "maximum number of calls per round (0: unlimited)")
	f.Float64Var(&c.rate, "rate", 0,
		"fixed total rate in calls per second (0: each caller starts a call when its last one returns)")
	f.BoolVar(&c.poisson, "poisson", false, "with --rate, start calls at random times instead of at equal intervals")
	f.Int64Var(&c.JavaWarmupCalls, "java-warmup-calls", 200_000,
		"unmeasured calls of a +java target, during which the JVM compiles its code")
	f.StringVar(&c.drive, "drive", "", "run one target for a parent process")
	f.Lookup("drive").Hidden = true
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
		return errors.New("--max-calls and --rate must not be negative")
	case c.poisson && c.rate == 0:
		return errors.New("--poisson needs --rate")
	case c.batch < 1 || c.batch > 10_000:
		return fmt.Errorf("--batch: %d is out of range (allowed: 1 to 10000)", c.batch)
	case c.likes != 0 && (c.likes < 1000 || c.likes > 1_000_000_000):
		return fmt.Errorf("--likes: %d is out of range (allowed: 1000 to 1000000000)", c.likes)
	case c.age < 0:
		return errors.New("--age must not be negative")
	case c.age > 0 && c.likes == 0:
		return errors.New("--age needs --likes")
	case len(c.mixes) == 0:
		return errors.New("--mix: at least one mix is required")
	case len(c.mixes) > 1 && c.likes == 0:
		return errors.New("--mix: a list of mixes needs --likes")
	case slices.Contains(c.mixes[1:], "app"):
		return errors.New("--mix: app checks the initial data, so put it first")
	}

	for _, mix := range c.mixes {
		if err := c.checkMix(mix); err != nil {
			return err
		}
	}
	return nil
}

func (c *runConfig) checkMix(mix string) error {
	writes := slices.Contains([]string{"write", "batch", "churn", "likers"}, mix)
	loads := c.likes != 0 || isService(mix)
	targets := strings.Join(c.Targets, ",")

	switch {
	case c.batch > 1 && mix != "write" && mix != "hot" && mix != "counters":
		return fmt.Errorf("--batch: not supported by mix %q (supported: write, hot, counters)", mix)
	case loads && !writes && !isService(mix):
		return fmt.Errorf("--likes: not supported by mix %q (supported: example, app, write, batch, churn, likers)",
			mix)
	case loads && c.users != 0:
		return errors.New("--users: --likes determines the number of users; remove --users")
	case isService(mix) && c.age > 0:
		return fmt.Errorf("--age: the %s mix checks the initial data; remove --age", mix)
	case !writes && strings.Contains(targets, "+empty"):
		return errors.New("--targets: +empty needs --mix write, batch, churn or likers")
	case mix == "counters" && c.Liana.Addr != "":
		return errors.New("--liana-addr: the counters mix needs a server that the benchmark starts")
	case strings.Contains(targets, "+baseline") && c.Liana.Addr != "":
		return errors.New("--liana-addr: +baseline needs a server that the benchmark starts")
	case strings.Contains(targets, "+java") && c.rate > 0:
		return errors.New("--rate: +java supports only a closed loop")
	case mix == "example" && len(c.mixes) > 1:
		return errors.New("--mix: example has its own schema, so run it alone")
	}

	for _, name := range c.Targets {
		if !target.Supports(name, mix) {
			return fmt.Errorf("--targets: %s does not support mix %q", name, mix)
		}
	}
	return nil
}

// isService reports whether a mix models a whole service. Such a mix always has initial data, and checks it.
func isService(mix string) bool { return mix == "example" || mix == "app" }

// setDefaultSizes applies the selected workload's defaults for --likes, --users and --notes.
func (c *runConfig) setDefaultSizes() {
	if c.mixes[0] == "example" {
		c.likes = cmp.Or(c.likes, 2_000_000)
		c.notes = cmp.Or(c.notes, c.likes/10)
	}
	if c.mixes[0] == "app" {
		c.likes = cmp.Or(c.likes, 10_000_000)
	}
	if c.likes > 0 {
		c.users = (c.likes + workload.LikesPerUser - 1) / workload.LikesPerUser
	}
	usersByMix := map[string]int{"has": 8000, "count": 8000, "feed": 100_000}
	c.users = cmp.Or(c.users, usersByMix[c.mixes[0]], 1_000_000)
	c.notes = cmp.Or(c.notes, 1_000_000)
}

// run starts and preloads the systems, and compares them under the selected workload.
func (c *runConfig) run(ctx context.Context, h *harness.Harness) error {
	c.setDefaultSizes()

	c.allTargets = c.Targets
	if c.drive != "" {
		c.becomeDriver(h)
	} else if strings.Contains(strings.Join(c.Targets, ","), "+baseline") {
		return c.runDrivers(ctx, h)
	}

	// The benchmark's heap is smaller than an application's, so by default it would collect garbage too often.
	defer debug.SetGCPercent(debug.SetGCPercent(400))

	// A node starts its first scrub after ten minutes. That would slow down the rounds of all
	// systems, and its whole cost would be charged to the calls of a few seconds.
	if err := h.ConfigureLiana("cluster: {scrub_interval: 0s}"); err != nil {
		return err
	}

	return h.RunSteps(ctx, []harness.Step{{
		Name: strings.Join(c.mixes, ", "),
		Run: func(ctx context.Context) error {
			systems := make([]*harness.System, len(c.Targets))
			for i := range c.mixes {
				if err := c.runMix(ctx, h, i, systems); err != nil {
					return err
				}
			}
			return nil
		},
	}})
}

// runMix runs the mix with the given index. The first mix starts the systems.
func (c *runConfig) runMix(ctx context.Context, h *harness.Harness, index int, systems []*harness.System) error {
	mix, err := c.NewMix(c.mixes[index], c.users, c.notes)
	if err != nil {
		return err
	}

	c.Mix = mix.Name
	c.WriteOnly = mix.Graph == nil
	comparison := &harness.Comparison{
		Name:   mix.Name,
		Unit:   unitOf(mix.Name),
		Rounds: c.rounds,
		Load: measure.Load{
			Warmup:   c.warmup,
			Duration: c.duration,
			Count:    c.count,
			Rate:     c.rate,
			Poisson:  c.poisson,
		},
		Equalize: unitOf(mix.Name) == "likes" && c.likes == 0,
	}

	if index == 0 {
		for i, name := range c.Targets {
			if systems[i], err = c.start(ctx, h, name, mix); err != nil {
				return err
			}
		}
	}

	firstToWrite := index == slices.IndexFunc(c.mixes, func(name string) bool { return !isService(name) })
	for i, name := range c.Targets {
		e := &harness.Entry{
			Label:     name,
			System:    systems[i],
			Mix:       mix,
			BatchSize: c.batch,
			Cold:      target.HasOption(name, "cold"),
			Evicted:   target.HasOption(name, "evicted"),
			Callers:   cmp.Or(c.mixCallers[mix.Name], c.callers),
			Salt:      uint64(index * len(c.allTargets)),
		}
		if mix.Name == "batch" {
			e.BatchSize = 1000
		}
		if c.Liana.Addr != "" {
			e.Salt += uint64(i) // The targets can share a server, so each needs different operations.
		}

		if firstToWrite && c.isLoaded(name) {
			err = h.AwaitFilters(ctx, e.System, mix, nil)
		}
		readsCounts := isService(mix.Name) || mix.Name == "churn"
		if err == nil && readsCounts && c.isLoaded(name) {
			err = c.fillCaches(ctx, h, e)
		}
		if err != nil {
			return err
		}

		comparison.Entries = append(comparison.Entries, e)
	}

	comparison.Description = c.description(comparison.Entries[0].Callers, comparison.Entries[0].BatchSize)
	return h.Compare(ctx, comparison)
}

func (c *runConfig) isLoaded(name string) bool {
	return c.likes > 0 && !target.HasOption(name, "empty")
}

func (c *runConfig) start(
	ctx context.Context, h *harness.Harness, name string, mix *workload.Mix,
) (*harness.System, error) {
	if !c.isLoaded(name) {
		s, err := h.Start(ctx, name)
		if err != nil {
			return nil, err
		}
		if err := h.HideUsers(ctx, s.Server); err != nil {
			return nil, err
		}
		return s, h.Preload(ctx, s, mix)
	}

	// A warm system needs files of its own if a cold one would drop the shared ones from the file cache.
	isCold := func(name string) bool { return target.HasOption(name, "cold") || target.HasOption(name, "evicted") }
	cold := isCold(name)
	evicted := slices.ContainsFunc(c.allTargets, func(other string) bool {
		return isCold(other) && target.StoreKind(other) == target.StoreKind(name)
	})

	d := datasetOf(mix)
	if !target.HasOption(name, "unaged") {
		d.Age = c.age
	}
	if target.HasOption(name, "periods") { // The initial views belong to the day of the load.
		d.Name += time.Now().UTC().Format("-" + time.DateOnly)
	}

	s, err := h.StartLoaded(ctx, name, d, cold || !evicted)
	if err != nil {
		return s, err
	}
	if cold {
		return s, nil
	}
	return s, s.CacheFiles()
}

const storeDirUsage = "directory in which to keep bulk loaded stores for later runs, on the file system of " +
	"--work-dir"

// datasetOf returns the initial data of a mix, with workload.LikesPerUser likes per user.
func datasetOf(m *workload.Mix) harness.Dataset {
	data := target.Data{Likes: m.Likes, Totals: m.Totals()}
	if m.IsExample() {
		data.Example = m
	}

	name := "likes"
	if isService(m.Name) {
		name = m.Name
	}
	return harness.Dataset{
		Data: data,
		Size: m.Users * workload.LikesPerUser,
		Mix:  m,
		Name: fmt.Sprintf("%s-users-%d-notes-%d-%s-seed-%d", name, m.Users, m.Notes, m.IDs, m.Seed),
	}
}

// fillCaches reads every note and user once, as the traffic of a cache's lifetime would have done.
// Each node of a cluster has its own caches, so each gets all the reads.
func (c *runConfig) fillCaches(ctx context.Context, h *harness.Harness, e *harness.Entry) error {
	servers := []target.Server{e.System}
	if cluster, ok := e.System.Server.(*target.Cluster); ok {
		servers = target.StorageNodes(cluster)
	}

	sweep, calls := e.Mix.Sweep()
	if c.fillCalls > 0 {
		calls = min(calls, int(c.fillCalls))
	}

	var live atomic.Int64
	defer h.Progress.Track("filling the caches of "+e.Label, &live, int64(calls*len(servers)))()
	load := measure.Load{Duration: c.cacheFill, Count: int64(calls), Progress: &live}

	var shares []float64
	for _, s := range servers {
		pool, err := harness.NewPool(ctx, s, sweep, e.Callers, 0, 0)
		if err != nil {
			return err
		}

		r, err := measure.Run(ctx, load, pool.Workers)
		if err := errors.Join(err, pool.Close()); err != nil {
			return err
		}

		if r.Calls < int64(calls) {
			h.Notef("%s got only %d of the %d calls that fill its cache; raise --cache-fill.", s.Name(), r.Calls, calls)
		}
		shares = append(shares, min(100, 100*float64(r.Calls)/float64(e.Mix.Users)))
	}

	h.Record(e.System.Name()+": users read to fill the cache", "%", shares...)
	return nil
}

// unitOf returns the unit in which the throughput of the named workload is reported.
func unitOf(mix string) string {
	switch mix {
	case "write", "batch", "hot":
		return "likes"
	case "example", "app", "churn", "likers":
		return "operations"
	case "counters":
		return "increments"
	case "has":
		return "lookups"
	}
	return "results"
}

func (c *runConfig) description(callers, batch int) string {
	loop := "closed loop"
	if c.rate > 0 {
		loop = fmt.Sprintf("open loop at %g calls/s", c.rate)
	}
	if c.poisson {
		loop += " with random arrivals"
	}

	size := ""
	if batch > 1 {
		size = fmt.Sprintf(", %d writes per call", batch)
	}
	if c.likes > 0 {
		size += fmt.Sprintf(", %s likes loaded", report.Number(float64(c.users*workload.LikesPerUser)))
	}
	if c.age > 0 {
		size += fmt.Sprintf(", aged with %s", report.Number(float64(c.age)))
	}
	if c.count > 0 {
		size += fmt.Sprintf(", at most %d calls per round", c.count)
	}

	return fmt.Sprintf("%d callers, %s%s, %s IDs, %v per round", callers, loop, size, c.IDs, c.duration)
}
