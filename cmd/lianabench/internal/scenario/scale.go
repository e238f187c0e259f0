package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// scaleConfig holds the flags of the scale command.
type scaleConfig struct {
	harness.Config
	likes           []int
	celebrityShare  float64
	duration        time.Duration
	rounds, callers int
	probes          int
}

func newScaleCommand() *cobra.Command {
	var c scaleConfig
	cmd := &cobra.Command{
		Use:   "scale",
		Short: "Run the feed workload on hundreds of millions of likes, then crash and verify",
		Long: `Bulk load a large data set in which one note has half of all likes. Compare
operations on that note with operations on a note that has 100 likes. Then run
the feed workload, which includes writes, and kill Liana with SIGKILL. After the
restart, check a sample of counts and lists against the generated data and the
acknowledged writes.

The default run needs about 30 GB of free disk space, which is checked first.
All data is removed at the end.`,
		Example: `  lianabench scale
  lianabench scale --likes 1000000,10000000 --duration 1m
  lianabench scale --likes 50000000 --celebrity-share 0 --targets liana,postgres --duration 1m`,
	}
	bind(cmd, &c.Config, []string{"liana"}, c.check, c.run)
	f := cmd.Flags()
	f.IntSliceVar(&c.likes, "likes", []int{200_000_000}, "sizes of the data sets to measure, in likes")
	f.Float64Var(&c.celebrityShare, "celebrity-share", 0.5,
		"fraction of the likes to put on a single note (0: no such note)")
	f.DurationVar(&c.duration, "duration", 10*time.Minute, "total time to run the feed workload on each system")
	f.IntVar(&c.rounds, "rounds", 10,
		"number of intervals into which --duration is divided; each is reported separately")
	f.IntVar(&c.callers, "callers", 32, "concurrent callers")
	f.IntVar(&c.probes, "probes", 2000, "maximum number of times to time each operation on the largest list")
	return cmd
}

func (c *scaleConfig) check() error {
	switch {
	case len(c.likes) == 0 || slices.Min(c.likes) < 10_000 || slices.Max(c.likes) > 1_000_000_000:
		return errors.New("--likes: each size must be between 10000 and 1000000000")
	case c.celebrityShare != 0 && !(c.celebrityShare >= 0.01 && c.celebrityShare <= 0.9):
		return errors.New("--celebrity-share must be 0, or between 0.01 and 0.9")
	case c.celebrityShare*float64(slices.Max(c.likes)) > firstExtraEdge:
		return fmt.Errorf(
			"--celebrity-share: this benchmark can generate at most %d likes of one note; lower the share",
			firstExtraEdge)
	case c.duration <= 0 || c.rounds < 1 || c.callers < 1:
		return errors.New("--duration, --rounds and --callers must be positive")
	case c.probes < probeBlocks:
		return fmt.Errorf("--probes must be at least %d", probeBlocks)
	}
	return checkBulkLoad(&c.Config, slices.Max(c.likes))
}

func (c *scaleConfig) run(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	var steps []harness.Step
	for _, n := range c.likes {
		r := &scaleRun{h: h, c: c, likes: n, name: report.Number(float64(n)) + " likes", ids: ids}
		steps = append(steps, harness.Step{Name: r.name, Run: r.run})
	}
	return h.RunSteps(ctx, steps)
}

// scaleRun measures all systems on a data set of one size.
type scaleRun struct {
	h     *harness.Harness
	c     *scaleConfig
	ids   workload.IDs
	likes int
	name  string
}

func (r *scaleRun) run(ctx context.Context) error {
	r.h.Progress.Logf("generating %s", r.name)
	data := workload.NewScaledFeed(r.c.Seed, r.likes, int(float64(r.likes)*r.c.celebrityShare), r.ids)
	mix := data.Mix
	celebrity := &probedList{star: data.Celebrity, edges: data.CelebrityLikes}

	feed := &harness.Comparison{
		Name:        "feed on " + r.name,
		Unit:        unitOf(mix.Name),
		Rounds:      r.c.rounds,
		Timeline:    true,
		Description: fmt.Sprintf("%d callers, closed loop, no warm-up, %v in total", r.c.callers, r.c.duration),
		Load:        measure.Load{Duration: r.c.duration / time.Duration(r.c.rounds)},
	}

	var samples []*sample
	for _, name := range r.c.Targets {
		s, err := r.load(ctx, name, data.Likes)
		if err != nil {
			return err
		}

		if name == "liana" && celebrity.edges > 0 {
			if err := r.probeCelebrity(ctx, s, celebrity, mix); err != nil {
				return err
			}
		}

		expected, err := newSample(func(emit func(workload.Edge) error) error { return mix.Graph.Load(r.ids, emit) },
			r.ids, mix.Users, mix.Notes)
		if err != nil {
			return err
		}

		pool, err := harness.NewPool(ctx, recordingServer{s, expected}, mix, r.c.callers, 0, 0)
		if err != nil {
			return err
		}

		samples = append(samples, expected)
		feed.Entries = append(feed.Entries,
			&harness.Entry{Label: name, System: s, Mix: mix, Callers: r.c.callers, Pool: pool})
	}

	if err := r.h.Compare(ctx, feed); err != nil {
		return err
	}

	for i, e := range feed.Entries {
		if err := r.recordDisk(e.System, "after the feed workload"); err != nil {
			return err
		}

		if e.Label == "liana" {
			if err := r.measureRestart(ctx, e.System, samples[i], mix); err != nil {
				return err
			}
		}

		if err := samples[i].verify(ctx, e.System, celebrity); err != nil {
			return err
		}
		r.record(e.System, "verified", "lists", float64(len(samples[i].lists)))
	}
	return nil
}

// restartTimeout limits the wait for crash recovery.
const restartTimeout = 10 * time.Minute

// measureRestart kills s after an acknowledged write, and measures the time until that write is
// readable again.
func (r *scaleRun) measureRestart(ctx context.Context, s *harness.System, expected *sample, mix *workload.Mix) error {
	session, err := recordingServer{s, expected}.Session(ctx)
	if err != nil {
		return err
	}

	var last workload.Edge // a new like of the most popular note
	for user, changed := mix.Users+1, false; err == nil && !changed; user++ {
		last = workload.Edge{Src: mix.IDs.Space(mix.Users).ID(user), Dst: mix.IDs.Space(mix.Notes).ID(0)}
		changed, err = session.AddEdge(ctx, last)
	}

	r.h.RecordPeakMemory(s)
	if err := errors.Join(err, session.Close(), s.Crash()); err != nil {
		return err
	}

	start := time.Now()
	if err := s.Restart(ctx); err != nil {
		return err
	}
	s.StartSampling()

	err = target.WaitReady(ctx, s, restartTimeout, func(ctx context.Context, c target.Session) error {
		var found [1]bool
		if err := c.HasEdges(ctx, last.Src, []uint64{last.Dst}, found[:]); err != nil {
			return err
		}
		if found[0] {
			return nil
		}
		return errors.New("an acknowledged like was lost: it is missing after the crash and restart")
	})
	if err == nil {
		r.record(s, "restart after kill -9", "seconds", time.Since(start).Seconds())
	}
	return err
}

func (r *scaleRun) record(s *harness.System, metric, unit string, value float64) {
	r.h.Record(fmt.Sprintf("%s, %s: %s", s.Name(), r.name, metric), unit, value)
}

func (r *scaleRun) recordDisk(s *harness.System, when string) error {
	size, err := target.DirBytes(s.Dir)
	if err == nil {
		r.record(s, "data directory "+when, "bytes per like, including logs", float64(size)/float64(r.likes))
	}
	return err
}

// load starts the named system and streams the likes to its bulk loader, which avoids a large
// temporary file. The load time therefore includes formatting the likes as CSV.
func (r *scaleRun) load(ctx context.Context, name string, likes workload.Source) (*harness.System, error) {
	s, err := r.h.Start(ctx, name)
	if err != nil {
		return nil, err
	}
	elapsed, err := r.h.Load(ctx, s, harness.Dataset{Data: target.Data{Likes: likes}, Size: r.likes})
	if err != nil {
		return nil, err
	}
	r.record(s, "load time", "seconds", elapsed.Seconds())
	return s, r.recordDisk(s, "after the load")
}

// probeCelebrity compares the latency of operations on the largest list and on a new list of 100
// edges.
func (r *scaleRun) probeCelebrity(ctx context.Context, s *harness.System, large *probedList, mix *workload.Mix) error {
	small := &probedList{star: workload.NewStar(1, r.ids), edges: 100}
	small.star.Center = r.ids.Space(mix.Notes).ID(mix.Notes) // The workload does not use this note.
	if _, _, err := r.h.Fill(ctx, s, small.edges, workload.Repeat(small.edges, small.star.Edge)); err != nil {
		return err
	}
	session, err := s.Session(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close() }()
	p := &prober{ctx: ctx, session: session, pids: s.PIDs(), probes: r.c.probes, large: large, small: small}
	ops, err := p.run()
	if err != nil {
		return fmt.Errorf("%s, list of %d edges: %w", s.Name(), large.edges, err)
	}
	r.h.Report.Lists = append(r.h.Report.Lists, report.ListCosts{Edges: large.edges, Small: small.edges, Ops: ops})
	return nil
}
