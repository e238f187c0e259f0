package scenario

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// countersScenario measures counters over the Redis protocol.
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
	var commands []string
	run := countersScenario{load: measure.Load{Warmup: 500 * time.Millisecond}}
	cmd := &cobra.Command{
		Use:   "counters",
		Short: "Compare GET, HGET and durable INCRBY on Liana and Redis",
		Long: `Compare counters on Liana and on Redis with appendfsync always. GET reads plain
counters and HGET reads a metric of notes; both are pipelined, and all keys exist.
INCRBY runs with and without pipelining, and on Liana also with all clients on
one key. The run takes about two minutes.`,
		Example: `  lianabench counters
  lianabench counters --commands get --rounds 5 --seconds 5s -o json`,
	}
	var steps []harness.Step
	check := func() (err error) {
		steps, err = run.steps(commands)
		return err
	}
	bind(cmd, &c, nil, check, func(ctx context.Context, h *harness.Harness, _ workload.IDs) error {
		run.h = h
		return h.RunSteps(ctx, steps)
	})
	f := cmd.Flags()
	f.StringSliceVar(&commands, "commands", []string{"get", "hget", "incrby"}, "Redis commands to measure")
	f.IntVar(&run.rounds, "rounds", 3, "number of measurement rounds for each system under test")
	f.DurationVar(&run.load.Duration, "seconds", 3*time.Second, "duration of each round")
	f.IntVar(&run.clients, "clients", 50, "number of connections")
	f.IntVar(&run.depth, "depth", 50, "commands per pipeline")
	f.Uint64Var(&run.keys, "keys", 100_000, "number of distinct counter keys")
	return cmd
}

// steps returns one benchmark step for each of the named Redis commands.
func (r *countersScenario) steps(commands []string) (steps []harness.Step, err error) {
	for _, name := range commands {
		run := r.measureIncrements
		switch strings.ToLower(name) {
		case "get":
			run = r.readStep(incrBy(), &target.CounterCommand{Name: "GET", KeyPrefix: "counter:"})
		case "hget":
			run = r.readStep(&target.CounterCommand{Name: "HINCRBY", KeyPrefix: "note:", Args: []string{"views", "1"}},
				&target.CounterCommand{Name: "HGET", KeyPrefix: "note:", Args: []string{"views"}})
		case "incrby":
		default:
			return nil, fmt.Errorf("--commands: unknown command %q (allowed: get, hget, incrby)", name)
		}
		steps = append(steps, harness.Step{Name: strings.ToUpper(name), Run: run})
	}
	return steps, nil
}

func incrBy() *target.CounterCommand {
	return &target.CounterCommand{Name: "INCRBY", KeyPrefix: "counter:", Args: []string{"1"}}
}

// counterWorker is a measure.Worker that sends a command for random counters.
type counterWorker struct {
	client *target.RESPClient
	cmd    *target.CounterCommand
	rng    *rand.Rand
	keys   uint64
	next   []uint64
}

func (w *counterWorker) Prepare() {
	for i := range w.next {
		w.next[i] = w.rng.Uint64N(w.keys)
	}
}

func (w *counterWorker) Run(ctx context.Context) (measure.Outcome, error) {
	return measure.Outcome{Units: len(w.next)}, w.client.Run(ctx, w.cmd, w.next)
}

// newPool opens a connection for each client.
func (r *countersScenario) newPool(
	ctx context.Context, s *harness.System, cmd *target.CounterCommand, depth int, keys uint64,
) (*harness.Pool, error) {
	return harness.NewRESPPool(ctx, s, r.clients, func(i int, client *target.RESPClient) measure.Worker {
		rng := rand.New(rand.NewPCG(r.h.Config.Seed, uint64(i)))
		return &counterWorker{client: client, cmd: cmd, keys: keys, next: make([]uint64, depth), rng: rng}
	})
}

// readStep returns a step that creates all counters with the command write, and then measures the
// command read.
func (r *countersScenario) readStep(write, read *target.CounterCommand) func(context.Context) error {
	return func(ctx context.Context) error {
		c := &harness.Comparison{
			Name: fmt.Sprintf("%s, pipelined by %d", read.Name, r.depth), Unit: "reads", Rounds: r.rounds,
			Load: r.load, Description: fmt.Sprintf("%d connections, closed loop, %d keys", r.clients, r.keys),
		}
		for _, name := range []string{"liana", "redis-fsync"} {
			s, err := r.h.Start(ctx, name)
			if err != nil {
				return err
			}
			if err := r.preload(ctx, s, write); err != nil {
				return err
			}
			pool, err := r.newPool(ctx, s, read, r.depth, r.keys)
			if err != nil {
				return err
			}
			c.Entries = append(c.Entries, &harness.Entry{Label: name, System: s, Pool: pool})
		}
		return r.h.Compare(ctx, c)
	}
}

// preload creates the counters by sending the command write once for each of them.
func (r *countersScenario) preload(ctx context.Context, s *harness.System, write *target.CounterCommand) error {
	client, err := target.NewRESPClient(ctx, s.Server)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	keys := make([]uint64, 0, 1000)
	for key := range r.keys {
		if keys = append(keys, key); len(keys) == cap(keys) || key == r.keys-1 {
			if err := client.Run(ctx, write, keys); err != nil {
				return fmt.Errorf("preload %s: %w", s.Name(), err)
			}
			keys = keys[:0]
		}
	}
	return nil
}

func (r *countersScenario) measureIncrements(ctx context.Context) error {
	liana, err := r.h.Start(ctx, "liana")
	if err != nil {
		return err
	}
	redis, err := r.h.Start(ctx, "redis-fsync")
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
		pool, err := r.newPool(ctx, e.system, incrBy(), depth, e.keys)
		if err != nil {
			return err
		}
		c.Entries = append(c.Entries, &harness.Entry{Label: e.label, System: e.system, Pool: pool})
	}
	return r.h.Compare(ctx, c)
}
