package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
)

// countersScenario measures INCRBY over the Redis protocol.
type countersScenario struct {
	h       *harness.Harness
	rounds  int
	load    measure.Load
	clients int
	depth   int
	keys    uint64
}

func newCountersCommand() *cobra.Command {
	var c harness.Config
	run := countersScenario{}
	load := measure.Load{Warmup: 500 * time.Millisecond}
	cmd := &cobra.Command{
		Use:   "counters",
		Short: "Compare durable INCRBY on Liana and Redis",
		Long: `Compare INCRBY on Liana and on Redis with appendfsync always, with and without
pipelining. Liana is also measured with all clients on one key. The run takes
about 90 seconds.`,
		Example: `  lianabench counters
  lianabench counters --rounds 5 --seconds 5s -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := c.Validate(); err != nil {
				return err
			}
			if c.Liana.Addr != "" {
				return errors.New("--liana-addr: this command needs the RESP port, so it starts its own server; remove the flag")
			}
			return harness.Run(&c, "Liana benchmark: counters over the Redis protocol", cmd.OutOrStdout(),
				func(h *harness.Harness) error {
					run.h, run.load = h, load
					return h.RunSteps(cmd.Context(), []harness.Step{{Name: "INCRBY", Run: run.measure}})
				})
		},
	}
	c.AddFlags(cmd, nil)
	f := cmd.Flags()
	f.IntVar(&run.rounds, "rounds", 3, "number of measurement rounds for each system under test")
	f.DurationVar(&load.Duration, "seconds", 3*time.Second, "duration of each round")
	f.IntVar(&run.clients, "clients", 50, "number of connections")
	f.IntVar(&run.depth, "depth", 50, "commands per pipeline")
	f.Uint64Var(&run.keys, "keys", 100_000, "number of distinct counter keys")
	return cmd
}

// incrementer is a measure.Worker that increments random counters.
type incrementer struct {
	client *target.RESPClient
	rng    *rand.Rand
	keys   uint64
	next   []uint64
}

func (w *incrementer) Prepare() {
	for i := range w.next {
		w.next[i] = w.rng.Uint64N(w.keys)
	}
}

func (w *incrementer) Run(ctx context.Context) (measure.Outcome, error) {
	return measure.Outcome{Units: len(w.next)}, w.client.IncrBy(ctx, w.next)
}

// newIncrementers opens a connection for each client.
func newIncrementers(ctx context.Context, s *harness.System, clients, depth int, keys, seed uint64) (*harness.Pool, error) {
	c := &harness.Pool{}
	for i := range clients {
		p, err := target.NewRESPClient(ctx, s.Server)
		if err != nil {
			return nil, errors.Join(err, c.Close())
		}
		c.RESPClients = append(c.RESPClients, p)
		c.Workers = append(c.Workers, &incrementer{client: p, keys: keys, next: make([]uint64, depth),
			rng: rand.New(rand.NewPCG(seed, uint64(i)))})
	}
	return c, nil
}

func (r *countersScenario) measure(ctx context.Context) error {
	liana, err := r.h.Start(ctx, "liana", false)
	if err != nil {
		return err
	}
	redis, err := r.h.Start(ctx, "redis-fsync", false)
	if err != nil {
		return err
	}
	if err := r.compare(ctx, "INCRBY, one per call", 1, liana, redis); err != nil {
		return err
	}
	return r.compare(ctx, fmt.Sprintf("INCRBY, pipelined by %d", r.depth), r.depth, liana, redis)
}

// compare measures Liana and Redis at the given pipeline depth.
func (r *countersScenario) compare(ctx context.Context, name string, depth int, liana, redis *harness.System) error {
	c := &harness.Comparison{Name: name, Unit: "increments", Rounds: r.rounds, Load: r.load,
		Description: fmt.Sprintf("%d connections, closed loop, %d keys, durable before the reply", r.clients, r.keys)}
	for _, e := range []struct {
		label  string
		system *harness.System
		keys   uint64
	}{{"liana", liana, r.keys}, {"liana, one key", liana, 1}, {"redis-fsync", redis, r.keys}} {
		pool, err := newIncrementers(ctx, e.system, r.clients, depth, e.keys, r.h.Config.Seed)
		if err != nil {
			return err
		}
		c.Entries = append(c.Entries, &harness.Entry{Label: e.label, System: e.system, Pool: pool})
	}
	return r.h.Compare(ctx, c)
}
