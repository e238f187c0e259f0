package scenario

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/matrix"
)

// matrixConfig holds the flags of the matrix command.
type matrixConfig struct {
	harness.Config
	options matrix.Options
	cells   string
	skip    string
	bench   *matrix.Bench // set by check
}

// maxMatrixScale keeps the data within the memory of a large machine.
const maxMatrixScale = 100

func newMatrixCommand() *cobra.Command {
	var c matrixConfig
	cmd := &cobra.Command{
		Use:   "matrix",
		Short: "Compare the cost of each feature, through each interface, with PostgreSQL or Redis",
		Long: `Time each feature through each interface, on a small and a large input, and print
Liana's cost divided by that of PostgreSQL or Redis, worst first.

A cell is named FEATURE/INTERFACE/SIZE. It fails unless both systems give the
same answers. The other cells are then still measured and reported.`,
		Example: `  lianabench matrix
  lianabench matrix --cells 'friends|/json/' --seed 7 --scale 2
  lianabench matrix --shards 4 --tls --skip 'python|java|typescript'
  lianabench matrix --lianad old/lianad`,
	}
	bind(cmd, &c.Config, nil, c.check, c.run)

	f := cmd.Flags()
	f.StringVar(&c.cells, "cells", "", "run only the cells whose names match this regular expression, ignoring case")
	f.StringVar(&c.skip, "skip", "", "omit the cells whose names match this regular expression, ignoring case")
	f.Float64Var(&c.options.Scale, "scale", 1, "factor for the size of the data, which has about 1.5 million edges")
	f.BoolVar(&c.options.TLS, "tls", false, "give Liana TLS and an API key")
	f.IntVar(&c.options.Rounds, "rounds", 5, "number of turns of each system in each cell")
	f.DurationVar(&c.options.Turn, "duration", 100*time.Millisecond, "duration of each turn")
	f.DurationVar(&c.options.CellTime, "cell-time", 6*time.Second, "time after which a cell starts no further round")
	f.Lookup("pool").Usage = "connections to PostgreSQL (0: two for each core)"
	f.Lookup("lianad").Usage = "path of the lianad to start; liana and the drivers come from the same directory"
	return cmd
}

// check also generates the data, because the names of the cells include its sizes.
func (c *matrixConfig) check() error {
	if scale := c.options.Scale; !(scale > 0 && scale <= maxMatrixScale) {
		return fmt.Errorf("--scale: %v is out of range (allowed: above 0, and up to %d)", scale, maxMatrixScale)
	}
	if c.options.Rounds < 1 || c.options.Turn <= 0 || c.options.CellTime <= 0 {
		return errors.New("--rounds, --duration and --cell-time must be positive")
	}
	if c.ProfileDir != "" {
		return errors.New(`--profile-dir: "lianabench matrix" takes no profiles; remove the flag`)
	}

	cells, err := regexp.Compile("(?i)" + c.cells)
	if err != nil {
		return fmt.Errorf("--cells: %w", err)
	}
	skip, err := regexp.Compile("(?i)" + c.skip)
	if err != nil {
		return fmt.Errorf("--skip: %w", err)
	}

	c.options.Seed = c.Seed
	c.options.IDs = c.VertexIDs()
	c.options.Selects = func(name string) bool {
		skipped := c.skip != "" && skip.MatchString(name)
		return cells.MatchString(name) && !skipped
	}
	c.bench, err = matrix.New(c.options)
	return err
}

func (c *matrixConfig) run(ctx context.Context, h *harness.Harness) error {
	// The benchmark shares the cores with the servers, so it should rarely collect garbage.
	defer debug.SetGCPercent(debug.SetGCPercent(400))

	run := func(ctx context.Context) error { return c.bench.Run(ctx, h) }
	return h.RunSteps(ctx, []harness.Step{{Name: "matrix", Run: run}})
}
