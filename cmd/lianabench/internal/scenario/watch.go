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
)

// watchConfig is the flags of watch.
type watchConfig struct {
	harness.Config
	watchers, stalled int
	rate              float64 // likes a second
	batch             int
	duration          time.Duration
	rounds            int
}

// watchScenario measures how late watchers hear of likes.
type watchScenario struct {
	h   *harness.Harness
	c   *watchConfig
	ids workload.IDs

	p99 []float64 // lag per round, in milliseconds
}

func newWatchCommand() *cobra.Command {
	var c watchConfig
	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Follow likes with 100 watchers: how late they hear of them",
		Long: `Write likes at a fixed rate while many watchers follow all of them, each over a
connection of its own, and one more has stopped reading. A like's lag runs from the moment
before it was sent until a watcher has it. The run fails where a watcher misses a like, or
where the one that stopped is not cut with a place to go on from.`,
		Example: "  lianabench watch\n  lianabench watch --duration 10m --rounds 1\n  lianabench watch --watchers 10 --rate 1000 --batch 1",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ids, err := c.Validate()
			if err != nil {
				return err
			}
			if c.watchers < 1 || c.stalled < 0 || c.rate <= 0 || c.batch < 1 || c.rounds < 1 || c.duration < time.Second {
				return errors.New("--watchers, --batch, --rounds: at least 1; --stalled: at least 0; --rate: above 0; --duration: at least 1s")
			}
			return harness.Run(&c.Config, fmt.Sprintf("Liana benchmark: %d watchers", c.watchers), cmd.OutOrStdout(), func(h *harness.Harness) error {
				run := watchScenario{h: h, c: &c, ids: ids}
				return run.run(cmd.Context())
			})
		},
	}
	c.AddFlags(cmd, nil)
	f := cmd.Flags()
	f.IntVar(&c.watchers, "watchers", 100, "watchers that read")
	f.IntVar(&c.stalled, "stalled", 1, "watchers that stop reading")
	f.Float64Var(&c.rate, "rate", 5000, "likes a second")
	f.IntVar(&c.batch, "batch", 20, "likes a call")
	f.DurationVar(&c.duration, "duration", 20*time.Second, "of a round")
	f.IntVar(&c.rounds, "rounds", 3, "rounds")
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
		return fmt.Errorf("%s has no watches", s.Name())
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

// timestampingCaller is a caller that gives likes the time at which they are sent.
type timestampingCaller struct{ *harness.Caller }

func (s timestampingCaller) Run(ctx context.Context) (measure.Outcome, error) {
	now := time.Now().UnixMicro()
	for i := range s.Batch {
		s.Batch[i].Time = now
	}
	return s.Caller.Run(ctx)
}

// watcher is a watcher that reads.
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

// runRound follows one load.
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
			begin := sync.OnceFunc(open.Done)
			defer begin()
			err := source.WatchLikes(ctx, func(times []int64) {
				begin()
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
	result, err := measure.Run(ctx, measure.Load{Duration: r.c.duration, Rate: r.c.rate / float64(r.c.batch), Progress: &live, Seed: uint64(i)}, writers.Workers)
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
		r.h.Notef("Round %d: %d calls were due and not begun: the machine does not manage the rate.", i+1, result.Missed)
	}
	if err := r.waitForDelivery(ctx, watchers, likes); err != nil || r.c.stalled == 0 {
		return err
	}
	if err := sleep(ctx, minStallTime-time.Since(start)); err != nil {
		return err
	}
	release()
	return r.waitForDisconnects(ctx, ended)
}

// minStallTime is how long watchers stop reading at least: a little more than the server's
// limits.request_timeout, after which it cuts them.
const minStallTime = 35 * time.Second

// waitForDelivery waits until all followers have all likes, and notes how late they were.
func (r *watchScenario) waitForDelivery(ctx context.Context, watchers []*watcher, likes int64) error {
	lag := measure.NewHistogram()
	for j, f := range watchers {
		for end := time.Now().Add(time.Minute); f.seen.Load() < likes; {
			if time.Now().After(end) {
				return fmt.Errorf("watcher %d has %d of %d likes a minute after the last", j, f.seen.Load(), likes)
			}
			if err := sleep(ctx, 10*time.Millisecond); err != nil {
				return err
			}
		}
		lag.Merge(f.lag)
	}
	p99 := measure.Micros(lag, 99)
	r.h.Progress.Logf("lag p50 %s, p99 %s, most %s", report.Micros(measure.Micros(lag, 50)), report.Micros(p99), report.Micros(measure.Micros(lag, 100)))
	r.p99 = append(r.p99, p99/1000)
	return nil
}

// waitForDisconnects waits until the watchers that stopped reading are ended as they should be.
func (r *watchScenario) waitForDisconnects(ctx context.Context, ended <-chan error) error {
	for range r.c.stalled {
		select {
		case err := <-ended:
			if !target.IsSlowWatcherError(err) {
				return fmt.Errorf("a watcher ended: %w", err)
			}
		case <-time.After(time.Minute):
			return errors.New("a watcher that stopped reading was not cut")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
