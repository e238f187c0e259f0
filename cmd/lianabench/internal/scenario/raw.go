package scenario

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/pebblekv"
)

// rawBatch is the number of likes per Pebble batch.
const rawBatch = 100

// rawConfig holds the flags of the raw command.
type rawConfig struct {
	harness.Config
	rounds   int
	duration time.Duration
}

func newRawCommand() *cobra.Command {
	var c rawConfig
	cmd := &cobra.Command{
		Use:   "raw",
		Short: "Measure Pebble alone, with two small writes per like",
		Long: `Write two keys per like to an in-process Pebble store, in batches of 100 and
without fsync. The result is an upper bound for one writer on this engine.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ids, err := c.Validate()
			if err == nil && (c.rounds < 1 || c.duration <= 0) {
				err = errors.New("--rounds and --duration must be positive")
			}
			if err != nil {
				return err
			}
			return harness.Run(&c.Config, "Liana benchmark: raw storage engine", cmd.OutOrStdout(), func(h *harness.Harness) error {
				return measureRawEngine(cmd.Context(), h, ids, c.rounds, measure.Load{Duration: c.duration})
			})
		},
	}
	c.AddFlags(cmd, nil)
	cmd.Flags().IntVar(&c.rounds, "rounds", 3, "number of rounds, each on an empty store")
	cmd.Flags().DurationVar(&c.duration, "duration", 5*time.Second, "measured duration of each round")
	return cmd
}

// measureRawEngine measures unsynced writes to an in-process Pebble store, without a warm-up.
func measureRawEngine(ctx context.Context, h *harness.Harness, ids workload.IDs, rounds int, load measure.Load) error {
	var rates []float64
	all := measure.NewHistogram()
	for round := range rounds {
		dir := filepath.Join(h.Dir, fmt.Sprintf("raw-%d", round))
		store, err := pebblekv.Open(dir, pebblekv.Options{})
		if err != nil {
			return err
		}
		var live atomic.Int64
		stop := h.Progress.Track(fmt.Sprintf("raw engine · round %d/%d", round+1, rounds), &live, 0)
		w := &rawWriter{store: store, likes: workload.NewLikes(h.Config.Seed, 5_000_000, 0.9, ids)}
		r, err := measure.Run(ctx, measure.Load{Duration: load.Duration, Count: load.Count, Progress: &live}, []measure.Worker{w})
		stop()
		if err := errors.Join(err, store.Close(), os.RemoveAll(dir)); err != nil {
			return fmt.Errorf("raw engine: %w", err)
		}
		rates = append(rates, r.Rate())
		all.Merge(r.All())
		h.Progress.Logf("raw engine · round %d/%d: %s likes/s", round+1, rounds, report.Number(r.Rate()))
	}
	rate := measure.SpreadOf(rates)
	h.Report.Loads = append(h.Report.Loads, report.Comparison{
		Name: "raw engine", Unit: "likes", Rounds: rounds,
		Description: fmt.Sprintf("two keys per like, batches of %d, one writer, no fsync, %s IDs", rawBatch, ids),
		Cells: []report.Cell{{Label: "pebble", Target: "raw", PerRound: rates, Rate: rate,
			Latency: measure.Quantiles(all), Calls: all.TotalCount()}},
	})
	return nil
}

// rawWriter is a measure.Worker that writes batches of likes to Pebble.
type rawWriter struct {
	store *pebblekv.Store
	likes *workload.Likes
	edges [rawBatch]workload.Edge
	key   []byte
	value [8]byte
}

func (w *rawWriter) Prepare() {
	for i := range w.edges {
		w.edges[i] = w.likes.Next()
	}
}

func (w *rawWriter) Run(context.Context) (measure.Outcome, error) {
	b := w.store.NewBatch()
	for _, e := range w.edges {
		binary.BigEndian.PutUint64(w.value[:], uint64(e.Time))
		if err := errors.Join(w.set(b, 0, e.Src, e.Dst), w.set(b, 1, e.Dst, e.Src)); err != nil {
			return measure.Outcome{}, errors.Join(err, b.Close())
		}
	}
	err := b.Commit(kv.NoSync)
	return measure.Outcome{Units: rawBatch}, errors.Join(err, b.Close())
}

// set adds one edge to b. The key is direction (1 byte), vertex (8 bytes) and peer (8 bytes). The
// value is the edge's time (8 bytes).
func (w *rawWriter) set(b kv.Batch, direction byte, vertex, peer uint64) error {
	w.key = append(w.key[:0], direction)
	w.key = binary.BigEndian.AppendUint64(w.key, vertex)
	w.key = binary.BigEndian.AppendUint64(w.key, peer)
	return b.Set(w.key, w.value[:])
}
