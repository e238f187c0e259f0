package scenario

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/wait"
)

// capacityConfig holds the flags of the capacity command.
type capacityConfig struct {
	harness.Config
	likes      []int
	keepFreeGB uint32
	rounds     int
	duration   time.Duration
}

const (
	capacityNotes = 1_000_000
	// peakBytesPerLike estimates the disk space of a run. The sort file shrinks while the store grows.
	peakBytesPerLike = 45
)

func newCapacityCommand() *cobra.Command {
	var c capacityConfig
	cmd := &cobra.Command{
		Use:   "capacity",
		Short: "Load a billion likes into one node, use it, crash it and verify it",
		Long: `Bulk load the data of "run --likes" into one node, and measure new likes and feed
pages. Then kill the node with SIGKILL and restart it. Compare a sample of counts
with the generated data and the acknowledged writes.

The run needs about 45 bytes of disk space per like, which is checked first. It
stops if less than --keep-free-gb remains. All data is removed at the end.`,
		Example: "  lianabench capacity --likes 10000000,120000000,1000000000",
	}
	bind(cmd, &c.Config, nil, c.check, c.run)
	f := cmd.Flags()
	f.IntSliceVar(&c.likes, "likes", []int{1_000_000_000}, "sizes of the data sets to measure, in likes")
	f.Uint32Var(&c.keepFreeGB, "keep-free-gb", 10, "disk space that must remain free, in GB")
	f.IntVar(&c.rounds, "rounds", 5, "number of measurement rounds for each workload")
	f.DurationVar(&c.duration, "duration", 5*time.Second, "measured duration of each round")
	return cmd
}

func (c *capacityConfig) check() error {
	if len(c.likes) == 0 || slices.Min(c.likes) < 1000 || slices.Max(c.likes) > 10_000_000_000 {
		return errors.New("--likes: each size must be between 1000 and 10000000000")
	}
	if c.duration <= 0 || c.rounds < 1 {
		return errors.New("--duration and --rounds must be positive")
	}
	spare, err := c.spareDisk()
	if err != nil {
		return err
	}
	if most := spare / peakBytesPerLike; slices.Max(c.likes) > most {
		return fmt.Errorf("--likes: %s has room for %d likes if %d GB remain free; lower --likes or free disk space",
			c.WorkDir, most, c.keepFreeGB)
	}
	return nil
}

// spareDisk returns the number of bytes that the run may still use.
func (c *capacityConfig) spareDisk() (int, error) {
	free, err := measure.FreeDisk(c.WorkDir)
	spare := int(free) - int(c.keepFreeGB)*1e9
	if err == nil && spare < 0 {
		err = fmt.Errorf("--keep-free-gb: %s has less than %d GB free; free disk space", c.WorkDir, c.keepFreeGB)
	}
	return spare, err
}

func (c *capacityConfig) run(ctx context.Context, h *harness.Harness) error {
	// The scrub first runs after ten minutes, so it would disturb only the large sizes.
	if err := h.ConfigureLiana("cluster: {scrub_interval: 0s}"); err != nil {
		return err
	}
	var steps []harness.Step
	for _, n := range c.likes {
		r := &capacityRun{h: h, likes: n, name: report.Number(float64(n)) + " likes"}
		steps = append(steps, harness.Step{
			Name: r.name,
			Run: func(ctx context.Context) error {
				return c.runWatchingDisk(ctx, r)
			},
		})
	}
	return h.RunSteps(ctx, steps)
}

func (c *capacityConfig) runWatchingDisk(ctx context.Context, r *capacityRun) error {
	ctx, cancel := context.WithCancel(ctx)
	initial, diskErr := c.spareDisk()
	least := initial
	var wg sync.WaitGroup
	wg.Go(func() {
		defer cancel()
		for diskErr == nil && wait.Sleep(ctx, time.Second) == nil {
			var spare int
			spare, diskErr = c.spareDisk()
			least = min(least, spare)
		}
	})
	err := c.measure(ctx, r)
	cancel()
	wg.Wait()
	r.h.Record(r.name+": largest drop in free disk space", "bytes per like", float64(initial-least)/float64(r.likes))
	return errors.Join(diskErr, err)
}

func (c *capacityConfig) measure(ctx context.Context, r *capacityRun) error {
	users := (r.likes + workload.LikesPerUser - 1) / workload.LikesPerUser
	mix, err := c.NewMix("write", users, min(r.likes, capacityNotes))
	if err != nil {
		return err
	}

	counts := make([]uint32, mix.Notes)
	s, err := r.load(ctx, mix.StreamLikes(counts))
	if err != nil {
		return err
	}
	r.record(s, "peak memory during the load", "MiB", float64(s.PeakMemory()>>20))

	expected := sampleCounts(mix, counts)

	// A batch does not say which of its likes are new. The likes that make the node build its filters
	// therefore avoid the sample.
	err = r.h.AwaitFilters(ctx, s, mix, func(e workload.Edge) bool {
		return expected[target.List{Vertex: e.Src}] != nil || expected[target.List{Vertex: e.Dst, In: true}] != nil
	})
	if err != nil {
		return err
	}

	sweep := runConfig{cacheFill: 5 * time.Minute, fillCalls: uint(mix.Notes / workload.PageSize)}
	if err := sweep.fillCaches(ctx, r.h, &harness.Entry{Label: r.name, System: s, Mix: mix, Callers: 32}); err != nil {
		return err
	}

	// Writes come last, so that the restart has to recover them.
	for _, e := range []*harness.Entry{{Mix: mix.FeedPages(), Callers: 32}, {Mix: mix, Callers: 64}} {
		e.Label = s.Name()
		e.System = s
		if e.Pool, err = harness.NewPool(ctx, recordingServer{s, expected}, e.Mix, e.Callers, 0, 0); err != nil {
			return err
		}

		err = r.h.Compare(ctx, &harness.Comparison{
			Name:        e.Mix.Name + " on " + r.name,
			Description: fmt.Sprintf("%d callers, closed loop", e.Callers),
			Unit:        "operations",
			Rounds:      c.rounds,
			Entries:     []*harness.Entry{e},
			Load:        measure.Load{Warmup: c.duration / 10, Duration: c.duration},
		})
		if err != nil {
			return err
		}
	}
	r.record(s, "peak memory", "MiB", float64(s.PeakMemory()>>20))

	if err := r.measureRestart(ctx, s, expected, mix); err != nil {
		return err
	}

	if err := verifyCounts(ctx, s, expected); err != nil {
		return err
	}
	r.record(s, "verified", "counts", float64(len(expected)))
	return nil
}

// sampleCounts returns the loaded likes of some users and notes. The notes are spread over a
// logarithmic scale of popularity. counts holds the likes of each note by rank.
func sampleCounts(mix *workload.Mix, counts []uint32) sample {
	const draws = 2000
	users := mix.IDs.Space(mix.Users)
	notes := mix.IDs.Space(mix.Notes)
	loaded := sample{}
	for i := range draws {
		note := int(math.Pow(float64(mix.Notes), float64(i)/draws)) - 1
		loaded.track(target.List{Vertex: notes.ID(note), In: true}, int64(counts[note]))
		loaded.track(target.List{Vertex: users.ID(i * mix.Users / draws)}, workload.LikesPerUser)
	}
	return loaded
}

// verifyCounts checks that each list has its loaded likes and those that were written later.
func verifyCounts(ctx context.Context, s target.Server, expected sample) error {
	session, err := s.Session(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close() }()

	for list, want := range expected {
		var got [1]uint64
		if err := session.CountEdges(ctx, list.In, []uint64{list.Vertex}, got[:]); err != nil {
			return err
		}
		if int64(got[0]) != want.Load() {
			return fmt.Errorf("list %+v: the server counted %d edges, want %d", list, got[0], want.Load())
		}
	}
	return nil
}

func checkFreeDisk(workDir string, need uint64) error {
	free, err := measure.FreeDisk(workDir)
	if err == nil && free < need {
		return fmt.Errorf("--work-dir: %s has %s of free disk space, but the run needs about %s; "+
			"choose another directory or lower --likes",
			workDir, report.Bytes(free), report.Bytes(need))
	}
	return err
}
