package scenario

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
)

// latencyConfig holds the flags of the latency command.
type latencyConfig struct {
	harness.Config
	roundTrip time.Duration
	duration  time.Duration
}

const (
	latencyNodes = 6
	latencyUsers = 2000
	latencyNotes = 24_000
	// latencyCallers is high enough that a call does not have to wait for a free caller.
	latencyCallers = 200
	stallTime      = 500 * time.Millisecond
	slowPage       = 150 * time.Millisecond
	likeRate       = 50 // per second
	// warmUpRoundTrips gives the nodes time to open their streams and to adapt their pipelines to the delay.
	warmUpRoundTrips = 50
)

func newLatencyCommand() *cobra.Command {
	var c latencyConfig
	cmd := &cobra.Command{
		Use:   "latency",
		Short: "Measure latency with a slow node and on a slow network",
		Long: `Send calls at random times to six nodes.

First, read 100 feed pages per second while one node stops for 500 ms of every
second. This runs with the default layout, and with two shards and no read replicas.

Then delay the traffic between the nodes of two shards, and add 50 likes per second
that return their counts. This needs root or unprivileged user namespaces.`,
		Example: `  lianabench latency --memory-mib 256
  lianabench latency --rtt 30ms --duration 10s`,
	}
	bind(cmd, &c.Config, nil, c.check, c.run)
	cmd.Flags().DurationVar(&c.roundTrip, "rtt", 100*time.Millisecond, "round-trip time of the slow network")
	cmd.Flags().DurationVar(&c.duration, "duration", 20*time.Second, "duration of each measurement")
	return cmd
}

func (c *latencyConfig) check() error {
	if c.roundTrip <= 0 || c.duration <= 0 {
		return errors.New("--rtt and --duration must be positive")
	}
	if c.Liana.Shards != 0 || c.Liana.ReadReplicas != "" {
		return errors.New("--shards and --read-replicas: this benchmark chooses its own layouts; remove the flags")
	}
	return nil
}

func (c *latencyConfig) run(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	if err := h.ConfigureLiana(scaleOutSettings); err != nil {
		return err
	}

	mix, err := workload.NewMix("app", c.Seed, latencyUsers, latencyNotes, ids)
	if err != nil {
		return err
	}

	sharded := c.Liana
	sharded.Shards = 2
	sharded.ReadReplicas = "0"
	group := func(o target.LianaOptions) *clusterGroup {
		return &clusterGroup{clusters: 1, nodes: latencyNodes, options: o, mix: mix}
	}

	return h.RunSteps(ctx, []harness.Step{
		{
			Name: "stalls with the default layout",
			Run: func(ctx context.Context) error {
				return c.measureStalls(ctx, h, "default layout", group(c.Liana))
			},
		},
		{
			Name: "stalls with two shards",
			Run: func(ctx context.Context) error {
				return c.measureStalls(ctx, h, "two shards", group(sharded))
			},
		},
		{
			Name: "slow network",
			Run: func(ctx context.Context) error {
				return c.measureRoundTrips(ctx, h, group(sharded))
			},
		},
	})
}

// apply sends rate calls per second at random times. Any failed or skipped call is an error.
func (c *latencyConfig) apply(ctx context.Context, rate float64, workers []measure.Worker) (*measure.Result, error) {
	result, err := measure.Run(ctx, measure.Load{Duration: c.duration, Rate: rate, Poisson: true}, workers)
	switch {
	case err != nil:
		return nil, err
	case result.Errors > 0:
		return nil, fmt.Errorf("%d calls failed; first error: %w", result.Errors, result.FirstError)
	case result.Missed > 0 || result.Calls < result.Issued:
		return nil, fmt.Errorf("the cluster cannot keep up with %g calls per second", rate)
	}
	return result, nil
}

func (c *latencyConfig) measureStalls(ctx context.Context, h *harness.Harness, layout string, g *clusterGroup) error {
	if err := g.start(ctx, h); err != nil {
		return err
	}

	cluster := g.cluster(0)
	pool, err := harness.NewPool(ctx, cluster, g.mix.FeedPages(), latencyCallers, 0, 1)
	if err != nil {
		return err
	}
	defer func() { _ = pool.Close() }()

	for _, stalled := range []string{"no node", "a follower", "a leader"} {
		h.Progress.Logf("%s: %s stalls", layout, stalled)
		stop := func() error { return nil }
		if stalled != "no node" {
			node, err := cluster.Voter(ctx, stalled == "a leader")
			if err != nil {
				return err
			}
			stop = stallRepeatedly(ctx, cluster, node)
		}

		result, err := c.apply(ctx, 100, pool.Workers)
		if err := errors.Join(err, stop()); err != nil {
			return err
		}

		name := fmt.Sprintf("%s, %s stalls: ", layout, stalled)
		h.Record(name+"pages over "+slowPage.String(), "%", measure.PercentOver(result.All(), slowPage))
		h.Record(name+"p99", "ms", measure.Micros(result.All(), 99)/1000)
	}
	return nil
}

// stallRepeatedly pauses a node half of the time, until stop is called.
func stallRepeatedly(ctx context.Context, cluster *target.Cluster, node int) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() {
		var err error
		for err == nil && wait.Sleep(ctx, stallTime) == nil {
			err = cluster.PauseNode(node, stallTime)
		}
		done <- err
	}()
	return func() error {
		cancel()
		return <-done
	}
}

func (c *latencyConfig) measureRoundTrips(ctx context.Context, h *harness.Harness, g *clusterGroup) error {
	network := &target.SlowNetwork{}
	defer network.Close()
	g.options.Network = network
	if err := g.start(ctx, h); err != nil {
		return err
	}

	crosses, err := g.cluster(0).CrossesShards(ctx)
	if err != nil {
		return err
	}

	likes, err := workload.NewMix("write", c.Seed, latencyUsers, latencyNotes, g.mix.IDs)
	if err != nil {
		return err
	}

	var workers []measure.Worker
	for i := range latencyCallers {
		session, err := g.cluster(0).Session(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = session.Close() }()

		stream := likes.Stream(i, latencyCallers, 1)
		workers = append(workers, &countedLiker{session: session, stream: stream, crosses: crosses})
	}

	network.SetRoundTrip(c.roundTrip)
	h.Progress.Logf("adding likes with a round-trip time of %v", c.roundTrip)

	warmUp := measure.Load{Duration: warmUpRoundTrips * c.roundTrip, Rate: likeRate, Poisson: true}
	warm, err := measure.Run(ctx, warmUp, workers)
	if err != nil {
		return err
	}
	if warm.Errors > 0 {
		return fmt.Errorf("%d calls failed during the warm-up; first error: %w", warm.Errors, warm.FirstError)
	}

	result, err := c.apply(ctx, likeRate, workers)
	if err != nil {
		return err
	}

	for kind, name := range []string{likeWithinShard: "within a shard", likeAcrossShards: "across shards"} {
		latency := result.Kinds[kind]
		if latency == nil {
			return fmt.Errorf("there was no new like %s; raise --duration", name)
		}

		for _, percent := range []float64{50, 90} {
			trips := measure.Micros(latency, percent) / float64(c.roundTrip.Microseconds())
			h.Record(fmt.Sprintf("counted like %s: p%g", name, percent), "round trips", trips)
		}
	}
	return nil
}

// These are the kinds of a countedLiker's outcomes.
const (
	likeWithinShard = iota
	likeAcrossShards
	likeExisted // It is not reported, because it needs no delivery.
)

// countedLiker is a measure.Worker that adds likes and asks for their counts.
type countedLiker struct {
	session target.Session
	stream  *workload.Stream
	crosses func(workload.Edge) bool
	op      workload.Op
}

func (w *countedLiker) Prepare() { w.stream.Next(&w.op) }

func (w *countedLiker) Run(ctx context.Context) (measure.Outcome, error) {
	changed, count, err := w.session.SetLike(ctx, w.op.Edge, true)
	switch {
	case err != nil:
		return measure.Outcome{}, err
	case !changed:
		return measure.Outcome{Kind: likeExisted}, nil
	case count < 1:
		return measure.Outcome{}, fmt.Errorf("a new like returned the count %d", count)
	case w.crosses(w.op.Edge):
		return measure.Outcome{Kind: likeAcrossShards}, nil
	}
	return measure.Outcome{Kind: likeWithinShard}, nil
}
