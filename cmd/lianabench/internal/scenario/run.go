package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// runConfig holds the flags of the run command.
type runConfig struct {
	harness.Config
	mix      string
	users    int
	notes    int
	callers  int
	batch    int
	rounds   int
	duration time.Duration
	warmup   time.Duration
	count    int64
	rate     float64
	arrivals string
}

func newRunCommand() *cobra.Command {
	var c runConfig
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Compare several systems on one workload mix",
		Long: `Run one workload mix against several systems in alternating rounds.

Mixes:
  write      adds likes from uniformly chosen users to Zipf(0.99)-distributed notes
  hot        adds likes to a single note
  has        100 membership lookups per call; half of the likes exist
  count      like counts of 100 notes per call
  feed       a synthetic feed workload with 97% reads and 3% writes
  linkbench  the link operations and degree distribution of LinkBench

Targets:
  liana            Liana through the Go client
  liana-unary      Liana through plain unary gRPC, as other languages call it
  liana-stream     Liana with batches sent by the StreamMutations RPC
  liana-uuid       Liana with UUIDs as vertex IDs
  liana-64-shards  Liana with 64 shards
  postgres         PostgreSQL with synchronous commits
  redis-fsync      Redis with appendfsync always, one connection per caller
  redis-pipelined  the same through one auto-pipelining client (rueidis)
  redis            Redis without persistence
  redis-bitmap     the same with one bitmap per note (requires --ids dense)
  kvrocks          Apache Kvrocks with synced writes (must be in PATH)

By default, each caller starts a call when its previous call returns (closed
loop). With --rate, calls are scheduled at a fixed rate, and latency is measured
from the scheduled time (open loop).`,
		Example: `  lianabench run --mix write --targets liana,redis-fsync,postgres --callers 64 --duration 10s
  lianabench run --mix has --targets liana,redis --callers 16 --users 8000
  lianabench run --mix write --batch 1000 --callers 16 --targets liana,liana-stream
  lianabench run --mix feed --targets liana,liana-uuid --callers 32
  lianabench run --mix linkbench --rate 2000 --arrivals poisson -o json`,
	}
	bind(cmd, &c.Config, []string{"liana", "redis-fsync", "postgres"}, c.check, c.run)
	f := cmd.Flags()
	f.StringVar(&c.mix, "mix", "write", "workload mix: "+strings.Join(workload.Names(), ", "))
	f.IntVar(&c.users, "users", 0,
		"number of users (default 1,000,000; 8,000 for has and count, 100,000 for feed and linkbench)")
	f.IntVar(&c.notes, "notes", 0, "number of notes, the posts that users like (default 1,000,000)")
	f.IntVar(&c.callers, "callers", 64, "concurrent callers")
	f.IntVar(&c.batch, "batch", 1, "number of likes per call (only with --mix write or --mix hot)")
	f.IntVar(&c.rounds, "rounds", 3, "number of measurement rounds for each system under test")
	f.DurationVar(&c.duration, "duration", 10*time.Second, "measured duration of each round")
	f.DurationVar(&c.warmup, "warmup", 2*time.Second, "unmeasured warm-up before each round")
	f.Int64Var(&c.count, "count", 0, "maximum number of calls per round (0: unlimited)")
	f.Float64Var(&c.rate, "rate", 0,
		"fixed total rate in calls per second (0: each caller starts a call when its last one returns)")
	f.StringVar(&c.arrivals, "arrivals", "even", "with --rate, how calls are spaced in time: even or poisson")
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
	case c.arrivals != "even" && c.arrivals != "poisson":
		return fmt.Errorf("--arrivals: unknown distribution %q (allowed: even, poisson)", c.arrivals)
	}
	return nil
}

// setDefaultSizes applies the selected workload's defaults for --users and --notes.
func (c *runConfig) setDefaultSizes() {
	if c.users == 0 {
		c.users = map[string]int{"has": 8000, "count": 8000, "feed": 100_000, "linkbench": 100_000}[c.mix]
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
	comparison := &harness.Comparison{
		Name: mix.Name, Description: c.description(), Unit: unitOf(mix.Name), Rounds: c.rounds,
		Load: measure.Load{
			Warmup: c.warmup, Duration: c.duration, Count: c.count, Rate: c.rate, Poisson: c.arrivals == "poisson",
		},
	}
	for _, name := range c.Targets {
		s, err := h.Start(ctx, name, mix.Lists)
		if err != nil {
			return err
		}
		if err := h.Preload(ctx, s, mix); err != nil {
			return err
		}
		// With --liana-addr, targets can share a server, so each needs a different sequence of operations.
		salt := uint64(slices.Index(c.Targets, name))
		if c.Liana.Addr == "" {
			salt = 0
		}
		comparison.Entries = append(comparison.Entries,
			&harness.Entry{Label: name, System: s, Mix: mix, Callers: c.callers, BatchSize: c.batch, Salt: salt})
	}
	return h.Compare(ctx, comparison)
}

// unitOf returns the unit in which the throughput of the named workload is reported.
func unitOf(mix string) string {
	switch mix {
	case "write", "hot":
		return "likes"
	case "has":
		return "lookups"
	}
	return "results"
}

func (c *runConfig) description() string {
	loop := "closed loop"
	if c.rate > 0 {
		loop = fmt.Sprintf("open loop at %g calls/s (%s)", c.rate, c.arrivals)
	}
	size := ""
	if c.batch > 1 {
		size = fmt.Sprintf(", %d likes per call", c.batch)
	}
	return fmt.Sprintf("%d callers, %s%s, %s IDs, %v per round", c.callers, loop, size, c.IDs, c.duration)
}
