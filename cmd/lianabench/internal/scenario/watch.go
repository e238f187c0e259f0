package scenario

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
)

// watchConfig holds the flags of the watch command.
type watchConfig struct {
	harness.Config
	watchers, stalled int
	rate              float64 // likes per second
	batch             int
	duration          time.Duration
	rounds            int
}

// watchScenario measures the delay between a write and its delivery to watchers.
type watchScenario struct {
	h   *harness.Harness
	c   *watchConfig
	ids workload.IDs

	p99 []float64 // p99 delay from write to delivery in each round, in milliseconds
}

func newWatchCommand() *cobra.Command {
	var c watchConfig
	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Measure change delivery lag with many watchers",
		Long: `Write likes at a fixed rate while many watchers receive them, each on its own
connection. Lag is the time from sending a write until a watcher receives it.
The run fails if a watcher misses a like, or if a stalled watcher is not
disconnected with a resume token.`,
		Example: "  lianabench watch\n  lianabench watch --duration 10m --rounds 1\n  lianabench watch --watchers 10 --rate 1000 --batch 1",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ids, err := c.Validate()
			if err != nil {
				return err
			}
			if c.watchers < 1 || c.stalled < 0 || c.rate <= 0 || c.batch < 1 || c.rounds < 1 || c.duration < time.Second {
				return errors.New("--watchers, --batch, --rounds and --rate must be positive, --stalled at least 0, and --duration at least 1s")
			}
			return harness.Run(&c.Config, fmt.Sprintf("Liana benchmark: %d watchers", c.watchers), cmd.OutOrStdout(),
				func(h *harness.Harness) error {
					run := watchScenario{h: h, c: &c, ids: ids}
					return run.run(cmd.Context())
				})
		},
	}
	c.AddFlags(cmd, nil)
	f := cmd.Flags()
	f.IntVar(&c.watchers, "watchers", 100, "number of active watchers")
	f.IntVar(&c.stalled, "stalled", 1, "number of additional watchers that stop reading, to test that the server disconnects them")
	f.Float64Var(&c.rate, "rate", 5000, "likes per second")
	f.IntVar(&c.batch, "batch", 20, "likes per call")
	f.DurationVar(&c.duration, "duration", 20*time.Second, "duration of each round")
	f.IntVar(&c.rounds, "rounds", 3, "number of rounds")
	return cmd
}

func (r *watchScenario) run(ctx context.Context) error {
	mix, err := workload.NewMix("write", r.h.Config.Seed, 1_000_000, 1_000_000, r.ids)
	if err != nil {
		return err
	}
	s, err := r.h.Start(ctx, "liana", true)
	if err != nil {
		return err
	}
	source, ok := s.Server.(target.LikeWatcher)
	if !ok {
		return fmt.Errorf("%s does not support watches", s.Name())
	}
	for i := range r.c.rounds {
		writers, err := harness.NewPool(ctx, s, mix, 16, max(r.c.batch, 2), uint64(i))
		if err != nil {
			return err
		}
		for j, c := range writers.Callers {
			c.Batch = c.Batch[:r.c.batch]
			writers.Workers[j] = timestampingCaller{c}
		}
		err = errors.Join(r.runRound(ctx, i, writers, source), writers.Close())
		if err != nil {
			return err
		}
	}
	r.h.Record(fmt.Sprintf("p99 lag of %d watchers at %s likes/s", r.c.watchers, report.Number(r.c.rate)), "ms", r.p99...)
	return nil
}

// timestampingCaller sets each edge's time to the send time, so that watchers can compute the lag.
type timestampingCaller struct{ *harness.Caller }

func (s timestampingCaller) Run(ctx context.Context) (measure.Outcome, error) {
	now := time.Now().UnixMicro()
	for i := range s.Batch {
		s.Batch[i].Time = now
	}
	return s.Caller.Run(ctx)
}

// watcher records the delay from write to delivery for each like that one watch stream receives.
type watcher struct {
	lag  *hdrhistogram.Histogram
	seen atomic.Int64
}

func (f *watcher) record(times []int64) {
	now := time.Now()
	for _, at := range times {
		measure.RecordLatency(f.lag, now.Sub(time.UnixMicro(at)))
	}
	f.seen.Add(int64(len(times)))
}

// runRound opens the watches, applies the write load and verifies delivery.
func (r *watchScenario) runRound(ctx context.Context, i int, writers *harness.Pool, source target.LikeWatcher) error {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	var open sync.WaitGroup
	ended := make(chan error, r.c.watchers+r.c.stalled)
	watch := func(onLikes func([]int64)) {
		open.Add(1)
		all.Go(func() {
			markOpen := sync.OnceFunc(open.Done)
			defer markOpen()
			err := source.WatchLikes(ctx, func(times []int64) {
				markOpen()
				onLikes(times)
			})
			if ctx.Err() == nil {
				ended <- err
			}
		})
	}
	watchers := make([]*watcher, r.c.watchers)
	for j := range watchers {
		watchers[j] = &watcher{lag: measure.NewHistogram()}
		watch(watchers[j].record)
	}
	stalled := make(chan struct{})
	release := sync.OnceFunc(func() { close(stalled) })
	defer release()
	for range r.c.stalled {
		watch(func([]int64) { <-stalled })
	}
	open.Wait()
	start := time.Now()
	var live atomic.Int64
	stop := r.h.Progress.Track("likes written", &live, 0)
	result, err := measure.Run(ctx,
		measure.Load{Duration: r.c.duration, Rate: r.c.rate / float64(r.c.batch), Progress: &live, Seed: uint64(i)}, writers.Workers)
	stop()
	if err != nil {
		return err
	}
	likes := int64(0)
	for _, c := range writers.Callers {
		likes += c.Positive
	}
	r.h.Progress.Logf("round %d: %s likes/s to %d watchers", i+1, report.Number(result.Rate()), len(watchers))
	if result.Missed > 0 {
		r.h.Notef("Round %d: %d scheduled calls were missed, because the machine cannot sustain the rate.", i+1, result.Missed)
	}
	if err := r.waitForDelivery(ctx, watchers, likes); err != nil || r.c.stalled == 0 {
		return err
	}
	if err := wait.Sleep(ctx, minStallTime-time.Since(start)); err != nil {
		return err
	}
	release()
	return r.waitForDisconnects(ctx, ended)
}

// minStallTime slightly exceeds the default limits.request_timeout, after which the server
// disconnects a stalled watcher.
const minStallTime = 35 * time.Second

// waitForDelivery waits until every watcher has received all likes, and records the p99 lag.
func (r *watchScenario) waitForDelivery(ctx context.Context, watchers []*watcher, likes int64) error {
	lag := measure.NewHistogram()
	for j, f := range watchers {
		for end := time.Now().Add(time.Minute); f.seen.Load() < likes; {
			if time.Now().After(end) {
				return fmt.Errorf("watcher %d received only %d of %d likes after one minute", j, f.seen.Load(), likes)
			}
			if err := wait.Sleep(ctx, 10*time.Millisecond); err != nil {
				return err
			}
		}
		lag.Merge(f.lag)
	}
	p99 := measure.Micros(lag, 99)
	r.h.Progress.Logf("lag p50 %s, p99 %s, max %s", report.Micros(measure.Micros(lag, 50)), report.Micros(p99),
		report.Micros(measure.Micros(lag, 100)))
	r.p99 = append(r.p99, p99/1000)
	return nil
}

// waitForDisconnects checks that each stalled watcher is disconnected with a resume token.
func (r *watchScenario) waitForDisconnects(ctx context.Context, ended <-chan error) error {
	for range r.c.stalled {
		select {
		case err := <-ended:
			if !target.IsSlowWatcherError(err) {
				return fmt.Errorf("watch ended unexpectedly: %w", err)
			}
		case <-time.After(time.Minute):
			return errors.New("the server did not disconnect a stalled watcher")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
