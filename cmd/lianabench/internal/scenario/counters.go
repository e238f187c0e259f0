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

// countersScenario measures INCRBY over the Redis protocol; fields stay nil for what failed.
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
		Short: "Measure INCRBY over the Redis protocol, beside a Redis with fsync always",
		Long: `Measure durable INCRBY over the Redis protocol: one by one and pipelined, on many
keys and all on one, beside a Redis with appendfsync always on the same disk.
About a minute and a half.`,
		Example: `  lianabench counters
  lianabench counters --rounds 5 --seconds 5s -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := c.Validate(); err != nil {
				return err
			}
			if c.Liana.Addr != "" {
				return errors.New("--liana-addr: this command asks the Redis-protocol port, so it starts its own server")
			}
			return harness.Run(&c, "Liana benchmark: counters over the Redis protocol", cmd.OutOrStdout(), func(h *harness.Harness) error {
				run.h, run.load = h, load
				return h.RunSteps(cmd.Context(), []harness.Step{{Name: "INCRBY", Run: run.measure}})
			})
		},
	}
	c.AddFlags(cmd, nil)
	f := cmd.Flags()
	f.IntVar(&run.rounds, "rounds", 3, "turns of each system")
	f.DurationVar(&load.Duration, "seconds", 3*time.Second, "length of a turn")
	f.IntVar(&run.clients, "clients", 50, "connections")
	f.IntVar(&run.depth, "depth", 50, "commands of a pipeline")
	f.Uint64Var(&run.keys, "keys", 100_000, "keys that are counted under")
	return cmd
}

// incrementer is a connection that counts: a measure.Worker.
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
		c.Workers = append(c.Workers, &incrementer{client: p, keys: keys, next: make([]uint64, depth), rng: rand.New(rand.NewPCG(seed, uint64(i)))})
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
	if err := r.compare(ctx, "INCRBY, one a call", 1, liana, redis); err != nil {
		return err
	}
	return r.compare(ctx, fmt.Sprintf("INCRBY, pipelined by %d", r.depth), r.depth, liana, redis)
}

// compare compares the systems with pipelines of a depth.
func (r *countersScenario) compare(ctx context.Context, name string, depth int, liana, redis *harness.System) error {
	c := &harness.Comparison{Name: name, Unit: "increments", Rounds: r.rounds, Load: r.load,
		Description: fmt.Sprintf("%d connections, closed loop, %d keys, durable before the reply", r.clients, r.keys)}
	for _, e := range []struct {
		label   string
		subject *harness.System
		keys    uint64
	}{{"liana", liana, r.keys}, {"liana, one key", liana, 1}, {"redis-fsync", redis, r.keys}} {
		pool, err := newIncrementers(ctx, e.subject, r.clients, depth, e.keys, r.h.Config.Seed)
		if err != nil {
			return err
		}
		c.Entries = append(c.Entries, &harness.Entry{Label: e.label, System: e.subject, Pool: pool})
	}
	return r.h.Compare(ctx, c)
}
