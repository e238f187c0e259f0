package scenario

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// importConfig holds the flags of the import command.
type importConfig struct {
	harness.Config
	likes, rounds int
}

func newImportCommand() *cobra.Command {
	var c importConfig
	cmd := &cobra.Command{
		Use:   "import",
		Short: "Compare bulk loading a CSV file into Liana and PostgreSQL",
		Long: `Load the same CSV file of likes into an empty Liana node and an empty PostgreSQL
table, and verify a sample of the result. Liana uses "liana import edges".
PostgreSQL uses COPY, and then builds three indexes and a table of counts.`,
		Example: `  lianabench import
  lianabench import --likes 1000000 --rounds 1 --targets liana`,
	}
	bind(cmd, &c.Config, []string{"liana", "postgres"}, c.check, c.run)
	cmd.Flags().IntVar(&c.likes, "likes", 10_000_000, "number of likes to import")
	cmd.Flags().IntVar(&c.rounds, "rounds", 5, "number of imports into each system")
	return cmd
}

func (c *importConfig) check() error {
	if c.likes < 1000 || c.likes > 100_000_000 || c.rounds < 1 {
		return errors.New("--likes must be between 1000 and 100000000, and --rounds must be positive")
	}
	return checkBulkLoad(&c.Config, c.likes)
}

// checkBulkLoad returns an error unless all selected systems support bulk loading and the work
// directory has room for the given number of likes.
func checkBulkLoad(c *harness.Config, likes int) error {
	// These estimates include logs and temporary files for sorting.
	bytesPerLike := map[string]uint64{"liana": 150, "postgres": 350}
	need := uint64(0)
	for _, name := range c.Targets {
		if bytesPerLike[name] == 0 {
			return fmt.Errorf("--targets: this command does not support %q (allowed: liana, postgres)", name)
		}
		need += bytesPerLike[name] * uint64(likes)
	}
	return checkFreeDisk(c.WorkDir, need)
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

func (c *importConfig) run(ctx context.Context, h *harness.Harness, ids workload.IDs) error {
	h.Progress.Logf("generating the CSV file")
	file, err := os.Create(filepath.Join(h.Dir, "likes.csv"))
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()

	likes := workload.DistinctLikes(c.Seed, c.likes, ids)
	expected, err := newSample(likes, ids, c.likes/5, c.likes/5)
	if err := errors.Join(err, likes.WriteCSV(file), file.Sync()); err != nil {
		return err
	}

	seconds := make([][]float64, len(c.Targets))
	for range c.rounds {
		for i, name := range c.Targets {
			if _, err := file.Seek(0, io.SeekStart); err != nil {
				return err
			}

			s, elapsed, err := startLoaded(ctx, h, name, file)
			if err != nil {
				return err
			}

			if err := errors.Join(expected.verify(ctx, s), h.Stop(s)); err != nil {
				return err
			}
			seconds[i] = append(seconds[i], elapsed.Seconds())
		}
	}

	for i, name := range c.Targets {
		h.Record(name+": time to import "+report.Number(float64(c.likes))+" likes", "seconds", seconds[i]...)
		if i > 0 {
			h.Report.Metrics = append(h.Report.Metrics, report.Metric{
				Name:  "import rate, " + c.Targets[0] + " / " + name,
				Unit:  "ratio",
				Value: measure.RatioOf(seconds[i], seconds[0]),
			})
		}
	}
	return nil
}

// startLoaded starts the named system and bulk loads csv into it. It returns the system and the
// duration of the load.
func startLoaded(
	ctx context.Context, h *harness.Harness, name string, csv io.Reader,
) (*harness.System, time.Duration, error) {
	s, err := h.Start(ctx, name)
	if err != nil {
		return nil, 0, err
	}
	h.Progress.Logf("loading %s", name)
	start := time.Now()
	if err := s.Server.(target.BulkLoader).BulkLoad(ctx, csv); err != nil {
		return nil, 0, fmt.Errorf("cannot bulk load %s: %w", name, err)
	}
	elapsed := time.Since(start)
	h.Progress.Logf("loaded %s in %.1f s", name, elapsed.Seconds())
	return s, elapsed, nil
}
