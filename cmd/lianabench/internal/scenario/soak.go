package scenario

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/soak"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/datadir"
)

const (
	soakLikesPerNote = 50
	soakShards       = 4
	// soakMemoryMiB is small so that the caches fill early. A cache that is still filling looks like a leak.
	soakMemoryMiB = 256
	// soakBytesPerLike estimates the disk space for both regions, the backup and its restore.
	soakBytesPerLike = 600
)

type soakConfig struct {
	harness.Config
	soak.Plan
	likes  int
	logDir string
}

func newSoakCommand() *cobra.Command {
	var c soakConfig
	c.Liana.MemoryMiB = soakMemoryMiB
	c.Liana.Shards = soakShards
	cmd := &cobra.Command{
		Use:   "soak",
		Short: "Run a whole deployment for an hour while leaders are killed, and verify it",
		Long: `Start three nodes with two gateways, a Redis cache, a Kafka sink, a standby
region and the backup service. Run the app workload at a fixed rate, keep hiding
and unhiding users, and regularly kill and restart the leader. Finally, destroy
the primary region during a burst of writes, promote the standby, wait for its
repair, and restore the backup into a new cluster.

The command fails if resources or latency keep growing, if a kill misses the
leader, if a restart causes a snapshot, if the archive has a gap, or if the
scrub or "liana check" is not clean. It also fails if the store,
Kafka, the promoted cluster or the new cluster differs from the client's record
of the writes and hidden users. It prints the report and keeps the logs in any
case.

It needs Redis 7 or newer, and Java and Maven for Kafka.`,
		Example: `  lianabench soak -o json > soak.json
  lianabench soak --likes 100000 --duration 2m --interval 10s --kill-every 40s --downtime 5s`,
	}
	bind(cmd, &c.Config, nil, c.check, c.run)
	f := cmd.Flags()
	f.IntVar(&c.likes, "likes", 10_000_000, "number of likes to load before the run")
	f.Float64Var(&c.Rate, "rate", 500, "calls per second")
	f.DurationVar(&c.Duration, "duration", time.Hour, "how long the workload runs")
	f.DurationVar(&c.Interval, "interval", time.Minute, "time between samples")
	f.DurationVar(&c.KillEvery, "kill-every", 10*time.Minute, "time between kills")
	f.DurationVar(&c.Downtime, "downtime", 20*time.Second, "time from a kill to the restart")
	f.StringVar(&c.logDir, "log-dir", "bench-out", "directory in which each run creates a directory for its logs")
	return cmd
}

func (c *soakConfig) check() error {
	switch {
	case c.likes < 10_000 || c.likes > 1_000_000_000:
		return errors.New("--likes must be between 10000 and 1000000000")
	case c.HiddenUsers < 1 || c.HiddenUsers > c.likes/workload.LikesPerUser/2:
		return fmt.Errorf("--hidden-users must be between 1 and half of the users (%d)",
			c.likes/workload.LikesPerUser/2)
	case c.Liana.Shards < 2:
		return errors.New("--shards must be at least 2, because a single shard needs no repair after a promotion")
	case !(c.Rate >= 1 && c.Rate <= 1_000_000):
		return errors.New("--rate must be between 1 and 1000000")
	case c.Interval < time.Second:
		return errors.New("--interval must be at least 1s")
	case c.Duration%c.Interval != 0 || c.KillEvery%c.Interval != 0:
		return fmt.Errorf("--duration and --kill-every must be multiples of --interval (%v)", c.Interval)
	case c.KillEvery < 2*c.Interval || c.KillEvery > c.Duration:
		return fmt.Errorf("--kill-every must be between twice --interval (%v) and --duration (%v)",
			2*c.Interval, c.Duration)
	case c.Downtime < 0 || c.Downtime >= c.KillEvery/2:
		return fmt.Errorf("--downtime must be at least 0 and less than half of --kill-every (%v)", c.KillEvery/2)
	}

	if err := datadir.CheckLocalPath("--log-dir", c.logDir); err != nil {
		return err
	}
	return checkFreeDisk(c.WorkDir, soakBytesPerLike*uint64(c.likes))
}

func (c *soakConfig) run(ctx context.Context, h *harness.Harness) error {
	c.Liana.LogDir = filepath.Join(c.logDir, "soak-"+h.Report.Started.Format("20060102-150405"))
	if err := os.MkdirAll(c.Liana.LogDir, 0o755); err != nil {
		return fmt.Errorf("--log-dir: %w", err)
	}
	h.Progress.Logf("keeping the logs in %s", c.Liana.LogDir)
	h.Report.Command = c.commandLine()
	users := (c.likes + workload.LikesPerUser - 1) / workload.LikesPerUser
	mix, err := c.NewMix("app", users, c.likes/soakLikesPerNote)
	if err != nil {
		return err
	}
	// Only the step sees a cancellation, so an interrupted run still has a report.
	return h.RunSteps(context.WithoutCancel(ctx), []harness.Step{{
		Name: "soak",
		Run:  func(context.Context) error { return soak.Run(ctx, h, c.Plan, datasetOf(mix)) },
	}})
}

// commandLine returns a command that repeats the run. It has no paths, so the report can be published.
func (c *soakConfig) commandLine() string {
	return fmt.Sprintf("lianabench soak --likes %d --rate %v --duration %v --interval %v --kill-every %v "+
		"--downtime %v --hidden-users %d --memory-mib %d --shards %d --ids %s --seed %d",
		c.likes, c.Rate, c.Duration, c.Interval, c.KillEvery,
		c.Downtime, c.HiddenUsers, c.Liana.MemoryMiB, c.Liana.Shards, c.IDs, c.Seed)
}
