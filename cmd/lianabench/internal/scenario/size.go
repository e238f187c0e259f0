package scenario

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// sizeConfig holds the flags of the size command.
type sizeConfig struct {
	harness.Config
	likes int
	shape float64
}

func newSizeCommand() *cobra.Command {
	var c sizeConfig
	cmd := &cobra.Command{
		Use:   "size",
		Short: "Measure Liana's disk usage and disk writes per like, and its memory usage",
		Long: `Write likes in batches, compact the data and measure disk usage. The data has six
likes per user and ten per note, with uniform users and Zipf-distributed notes.`,
		Example: `  lianabench size --likes 5000000 --ids dense`,
	}
	bind(cmd, &c.Config, nil, c.check, c.run)
	cmd.Flags().IntVar(&c.likes, "likes", 5_000_000, "number of likes to load before measuring disk usage")
	cmd.Flags().Float64Var(&c.shape, "shape", 0.9,
		"Zipf exponent of note popularity; higher values concentrate likes on fewer notes")
	return cmd
}

func (c *sizeConfig) check() error {
	if c.likes < 1 || c.shape <= 0 {
		return errors.New("--likes and --shape must be positive")
	}
	return nil
}

func (c *sizeConfig) run(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	s, err := h.Start(ctx, "liana")
	if err != nil {
		return err
	}

	likes := workload.NewLikes(c.Seed, c.likes, c.shape, ids)
	source := workload.Repeat(c.likes, func(int) workload.Edge { return likes.Next() })
	stored, elapsed, err := h.Fill(ctx, s, c.likes, source)
	if err != nil {
		return err
	}
	h.Record("load rate", "likes per second", float64(c.likes)/elapsed.Seconds())

	measure.WaitIdle(s.PIDs(), time.Minute) // Include the compactions that the load caused.
	written, parts, err := s.Server.(target.DiskMeter).StopAndMeasureDisk()
	if err != nil {
		return err
	}

	record := func(name string, bytes uint64) { h.Record(name, "bytes per like", float64(bytes)/float64(stored)) }
	total := uint64(0)
	for _, p := range parts {
		if p.Excluded {
			p.Name += " (not in the total)"
		} else {
			total += p.Bytes
		}
		record(p.Name, p.Bytes)
	}
	record("total disk usage after compaction", total)
	record("written to the device", written)
	return nil
}
