package main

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

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// cacheRun measures gateways with a Redis; fields stay zero for what failed.
type cacheRun struct {
	*lab
	ids    workload.IDs
	load   measure.Load
	rounds int
	users  int     // of the graph, 128 likes each
	notes  int     // that are liked
	rate   float64 // calls a second while Redis hangs
	hang   time.Duration
	calm   time.Duration // after it: a gateway leaves a server alone for up to 5 s, and then finds it well
	feeds  time.Duration // how long a feed is read, after one and a half times that to fill Redis
}

func newCacheCommand() *cobra.Command {
	var c config
	run := cacheRun{load: measure.Load{Warmup: 2 * time.Second}, hang: 8 * time.Second, calm: 6 * time.Second, feeds: 10 * time.Second}
	cmd := &cobra.Command{
		Use:   "cache",
		Short: "Measure reads through gateways with a Redis, beside a bare client of the same Redis",
		Long: `Measure reads through gateways: 100 questions a call from Redis and from memory,
beside a bare pipelined client that does GETBIT and GET on the same server; one hot
note; a Redis that hangs, beside a gateway without one; and how many reads of a feed
the storage is spared. About three minutes.`,
		Example: `  lianabench cache
  lianabench cache --rounds 5 --seconds 5s -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c.ids = "dense" // a bitmap of users has no others
			ids, err := c.validate()
			if err != nil {
				return err
			}
			if c.liana.Addr != "" {
				return errors.New("--liana-addr: this command stops the Redis of its gateways, so it starts its own")
			}
			// Messages are garbage here as in any client, but this program holds nothing else:
			// it would collect all the time, beside a bare client that allocates nothing.
			debug.SetGCPercent(1000)
			return inLab(&c, "Liana benchmark: the cache", cmd.OutOrStdout(), func(l *lab) error {
				run.lab, run.ids = l, ids
				return run.run(cmd.Context())
			})
		},
	}
	c.addFlags(cmd, nil)
	f := cmd.Flags()
	f.IntVar(&run.rounds, "rounds", 3, "turns of each system")
	f.DurationVar(&run.load.Duration, "seconds", 3*time.Second, "length of a turn")
	f.IntVar(&run.users, "users", 2000, "users of the stored graph, 128 likes each")
	f.IntVar(&run.notes, "notes", 10_000, "notes that are liked and asked about")
	f.Float64Var(&run.rate, "rate", 500, "calls a second while Redis hangs")
	return cmd
}

// run goes through the parts and returns how many failed.
func (r *cacheRun) run(ctx context.Context) error {
	return r.lab.parts(ctx, []part{{"reads through gateways", r.gateways}, {"a feed", r.feed}})
}

// redisWorld is a storage and its gateways before one Redis.
type redisWorld struct {
	redis   *subject
	storage *subject
	addr    string // of the Redis
}

// startWorld starts a Redis, which also holds what a bare client asks for, and a storage
// that brings its changes there.
func (r *cacheRun) startWorld(ctx context.Context) (w redisWorld, err error) {
	if w.redis, err = r.start(ctx, "redis-bitmap", false); err != nil {
		return w, err
	}
	if w.addr, err = target.RedisAddr(w.redis.Server); err != nil {
		return w, err
	}
	liana := r.cfg.liana
	r.cfg.liana.Args = []string{"--redis", w.addr}
	w.storage, err = r.start(ctx, "liana", true)
	r.cfg.liana = liana
	return w, err
}

// gateway starts a gateway before the storage.
func (r *cacheRun) gateway(ctx context.Context, w *redisWorld, name string, args ...string) (*subject, error) {
	dir, err := r.newDir(name)
	if err != nil {
		return nil, err
	}
	o := r.cfg.liana
	o.Args = args
	server, err := target.StartGateway(ctx, name, dir, w.storage.Server, o)
	if err != nil {
		return nil, err
	}
	return r.look(server, dir), nil
}

const (
	bareLabel  = "bare client of Redis"
	redisTier  = "gateway, from Redis"
	memoryTier = "gateway, from memory"
)

// gateways compares gateways that differ in what stands before the storage.
func (r *cacheRun) gateways(ctx context.Context) error {
	w, err := r.startWorld(ctx)
	if err != nil {
		return err
	}
	has, err := workload.NewMix("has", r.cfg.seed, r.users, r.notes, r.ids)
	if err != nil {
		return err
	}
	for _, s := range []*subject{w.redis, w.storage} {
		if err := r.store(ctx, s, has); err != nil {
			return err
		}
	}
	noCopies := filepath.Join(w.storage.dir, "no-copies.yaml")
	if err := os.WriteFile(noCopies, []byte("cache: {memory_bytes: 0}\n"), 0o600); err != nil {
		return err
	}
	fromRedis, err := r.gateway(ctx, &w, redisTier, "--redis", w.addr, "--config", noCopies)
	if err != nil {
		return err
	}
	fromMemory, err := r.gateway(ctx, &w, memoryTier, "--redis", w.addr)
	if err != nil {
		return err
	}
	for _, s := range []*subject{fromRedis, fromMemory} {
		if err := r.warm(ctx, s); err != nil {
			return err
		}
	}
	if err := r.hits(ctx, has, w.redis, fromRedis, fromMemory); err != nil {
		return err
	}
	if err := r.oneNote(ctx, fromMemory); err != nil {
		return err
	}
	without, err := r.gateway(ctx, &w, "gateway without a Redis")
	if err != nil {
		return err
	}
	return r.redisDown(ctx, w.redis, has, fromMemory, without)
}

// cacheCallers is how many read at once.
const cacheCallers = 16

// polled is how long a gateway gets to ask the leaders of slots that it has not read before:
// until then the storage answers.
const polled = time.Second

// warm asks for each list and count until all is cached: a slot has to be known, then Redis
// is filled, then memory.
func (r *cacheRun) warm(ctx context.Context, s *subject) error {
	for range 4 {
		if err := errors.Join(r.askAll(ctx, s), sleep(ctx, polled)); err != nil {
			return err
		}
	}
	return nil
}

// askAll asks for each list and count once.
func (r *cacheRun) askAll(ctx context.Context, s *subject) error {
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

// hits compares the bare client and the tiers, where all that is asked for is cached.
func (r *cacheRun) hits(ctx context.Context, has *workload.Mix, redis, fromRedis, fromMemory *subject) error {
	count, err := workload.NewMix("count", r.cfg.seed, r.users, r.notes, r.ids)
	if err != nil {
		return err
	}
	about := fmt.Sprintf("%d callers, closed loop, %d users with 128 likes each, %d notes; the bare client sends pipelines of 50 ", cacheCallers, r.users, r.notes)
	entries := func(mix *workload.Mix, bare *crew) []*entry {
		return []*entry{
			{label: bareLabel, subject: redis, mix: mix, callers: cacheCallers, crew: bare},
			{label: redisTier, subject: fromRedis, mix: mix, callers: cacheCallers},
			{label: memoryTier, subject: fromMemory, mix: mix, callers: cacheCallers},
		}
	}
	err = r.compare(ctx, &contest{name: "HasEdges, 100 a call", unit: "answers", rounds: r.rounds, load: r.load, about: about + "GETBIT", entries: entries(has, nil)})
	if err != nil {
		return err
	}
	bare, err := newCounters(ctx, redis, count)
	if err != nil {
		return err
	}
	return r.compare(ctx, &contest{name: "CountEdgesBatch, 100 a call", unit: "answers", rounds: r.rounds, load: r.load, about: about + "GET", entries: entries(count, bare)})
}

// bareCounter is a bare client that counts likes: a measure.Worker.
type bareCounter struct {
	pipe   *target.Pipe
	stream *workload.Stream
	op     workload.Op
}

func (c *bareCounter) Prepare() { c.stream.Next(&c.op) }

func (c *bareCounter) Run(ctx context.Context) (measure.Outcome, error) {
	return measure.Outcome{Kind: int(c.op.Kind), Units: c.op.Units()}, c.pipe.Likes(ctx, c.op.IDs)
}

func newCounters(ctx context.Context, s *subject, mix *workload.Mix) (*crew, error) {
	c := &crew{}
	for i := range cacheCallers {
		p, err := target.OpenPipe(ctx, s.Server)
		if err != nil {
			return nil, errors.Join(err, c.close())
		}
		c.pipes = append(c.pipes, p)
		c.workers = append(c.workers, &bareCounter{pipe: p, stream: mix.Stream(i, cacheCallers, 0)})
	}
	return c, nil
}

// noteReader asks for the likes of one note: a measure.Worker.
type noteReader struct {
	session target.Session
	note    uint64
	count   [1]uint64
}

func (n *noteReader) Prepare() {}

func (n *noteReader) Run(ctx context.Context) (measure.Outcome, error) {
	return measure.Outcome{Units: 1}, n.session.CountEdges(ctx, true, []uint64{n.note}, n.count[:])
}

// oneNote counts what 64 callers of one note make a gateway ask of Redis and of the storage.
func (r *cacheRun) oneNote(ctx context.Context, gateway *subject) error {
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
	if _, err := measure.Run(ctx, measure.Load{Duration: r.load.Duration}, workers); err != nil { // until it is hot
		return err
	}
	before, err := r.figures(ctx, gateway)
	if err != nil {
		return err
	}
	begun := time.Now()
	result, err := measure.Run(ctx, measure.Load{Duration: 3 * r.load.Duration}, workers)
	if err != nil {
		return err
	}
	after, err := r.figures(ctx, gateway)
	if err != nil {
		return err
	}
	took := time.Since(begun).Seconds()
	more := func(figure string) float64 { return (after[figure] - before[figure]) / took }
	r.Record("hot note: client reads", "per second", result.Rate())
	r.Record("hot note: Redis reads", "per second", more("redis hits_total")+more("redis misses_total"))
	r.Record("hot note: storage reads", "per second", more("reader storage_reads_total"))
	return nil
}

func (r *cacheRun) figures(ctx context.Context, s *subject) (map[string]float64, error) {
	teller, ok := s.Server.(target.CacheTeller)
	if !ok {
		return nil, fmt.Errorf("%s tells no figures of caches", s.Name())
	}
	return teller.CacheFigures(ctx)
}

// redisDown has Redis hang while a gateway reads, and compares with one that has none.
func (r *cacheRun) redisDown(ctx context.Context, redis *subject, mix *workload.Mix, with, without *subject) error {
	var crews [2]*crew
	for i, s := range []*subject{with, without} {
		c, err := newCrew(ctx, s, mix, cacheCallers, 0, 0)
		if err != nil {
			return err
		}
		defer func() { _ = c.close() }()
		crews[i] = c
	}
	var ratios []float64
	for i := range r.rounds {
		alone, err := r.loadFor(ctx, r.rate, crews[1], "without a Redis", func(ctx context.Context) error { return sleep(ctx, r.hang) })
		if err != nil {
			return err
		}
		hanging, err := r.loadFor(ctx, r.rate, crews[0], "with a Redis that hangs", func(ctx context.Context) error { return hang(ctx, redis, r.hang) })
		if err != nil {
			return err
		}
		ratio := measure.Micros(hanging.All(), 99) / measure.Micros(alone.All(), 99)
		r.progress.say("round %d: p99 of reads without a Redis %s, with one that hangs %s: × %s (%d and %d calls)", i+1,
			report.Micros(measure.Micros(alone.All(), 99)), report.Micros(measure.Micros(hanging.All(), 99)), report.Number(ratio), alone.Calls, hanging.Calls)
		if hanging.Errors > 0 {
			r.note("With a Redis that hangs %d reads failed: %v", hanging.Errors, hanging.FirstError)
		}
		ratios = append(ratios, ratio)
		if err := sleep(ctx, r.calm); err != nil {
			return err
		}
	}
	r.Record("read p99 with Redis suspended / without Redis", "ratio", ratios...)
	return nil
}

// hang stops the processes of a system for a while, without ending them.
func hang(ctx context.Context, s *subject, length time.Duration) error {
	for _, pid := range s.PIDs() {
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			return fmt.Errorf("stop %s: %w", s.Name(), err)
		}
		defer func() { _ = syscall.Kill(pid, syscall.SIGCONT) }()
	}
	return sleep(ctx, length)
}

// feed reads and writes as the users of a feed do, and counts what reaches the storage.
func (r *cacheRun) feed(ctx context.Context) error {
	w, err := r.startWorld(ctx)
	if err != nil {
		return err
	}
	mix, err := workload.NewMix("feed", r.cfg.seed, 10*r.users, r.notes, r.ids)
	if err != nil {
		return err
	}
	if err := r.store(ctx, w.storage, mix); err != nil {
		return err
	}
	gateway, err := r.gateway(ctx, &w, memoryTier, "--redis", w.addr)
	if err != nil {
		return err
	}
	readers, err := newCrew(ctx, gateway, mix, cacheCallers, 0, 0)
	if err != nil {
		return err
	}
	defer func() { _ = readers.close() }()
	var before map[string]float64
	for _, length := range []time.Duration{r.feeds * 3 / 2, r.feeds} { // the first fills Redis
		if before, err = r.figures(ctx, gateway); err != nil {
			return err
		}
		if _, err := measure.Run(ctx, measure.Load{Duration: length}, readers.workers); err != nil {
			return err
		}
	}
	after, err := r.figures(ctx, gateway)
	if err != nil {
		return err
	}
	more := func(figure string) float64 { return after[figure] - before[figure] }
	loads := more("redis fills_total") + more("redis fills_rejected_total")
	questions := more("reader hits_total") + more("reader storage_reads_total")
	if questions == 0 {
		return errors.New("the gateway reported no reads")
	}
	r.Record("feed: storage reads saved", "%", 100*(1-(more("reader storage_reads_total")+loads)/questions))
	r.progress.say("a feed: %s questions, of which the storage answered %s, beside %s entries that it gave", report.Number(questions), report.Number(more("reader storage_reads_total")), report.Number(loads))
	return nil
}
