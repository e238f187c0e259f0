package harness

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/datadir"
)

// defaultMemoryMiB is the default of --memory-mib, unless a scenario sets another before AddFlags.
const defaultMemoryMiB = 1024

// BaselineUsage describes the flag --baseline.
const BaselineUsage = "directory with the lianad, liana and lianabench of +baseline, from the make target " +
	"build-baseline"

// Config holds the flags that all commands share.
type Config struct {
	Targets    []string
	IDs        string
	Seed       uint64
	WorkDir    string
	Output     string
	ResultFile string // receives the report as JSON; empty to write none
	Quiet      bool
	PoolSize   int    // 0 tries several sizes
	StoreDir   string // keeps prepared data directories; empty to discard them
	ProfileDir string // receives CPU profiles; empty to take none
	// HiddenUsers is the number of users that are hidden on each Liana system that the Harness starts.
	HiddenUsers int
	// JavaWarmupCalls is the number of operations that a JVM executes before its first round.
	JavaWarmupCalls int64
	target.Options

	ids workload.IDs // the parsed form of IDs
}

// AddFlags registers the shared flags. targets is the default of --targets, or nil to omit that
// flag.
func (c *Config) AddFlags(cmd *cobra.Command, targets []string) {
	f := cmd.Flags()
	if targets != nil {
		f.StringSliceVar(&c.Targets, "targets", targets,
			"systems to measure: "+strings.Join(target.Names(), ", "))
		f.StringVar(&c.Baseline, "baseline", "", BaselineUsage)
	}

	f.StringVar(&c.IDs, "ids", "scattered",
		"distribution of vertex IDs: scattered (spread over a 62-bit range) or dense (1 to n)")
	f.Uint64Var(&c.Seed, "seed", 1, "random seed of the workload")
	f.StringVar(&c.WorkDir, "work-dir", os.TempDir(), "directory for server data, on the disk that you want to measure")
	f.StringVarP(&c.Output, "output-format", "o", "table", "output format: table or json")
	f.StringVar(&c.ResultFile, "result-file", "", "file in which to save the report as JSON, besides printing it")
	f.BoolVarP(&c.Quiet, "quiet", "q", false, "do not print progress to standard error")

	f.StringVar(&c.Liana.Binary, "lianad", defaultLianad(), "path of the lianad binary to start")
	f.StringVar(&c.Liana.Addr, "liana-addr", "",
		"measure the running server at this gRPC address instead of starting one")
	f.StringVar(&c.Liana.ReadReplicas, "read-replicas", "", "read replicas per shard (default: that of lianad)")
	f.IntVar(&c.Liana.Shards, "shards", c.Liana.Shards, "number of shards (0: the lianad default)")
	f.IntVar(&c.Liana.MemoryMiB, "memory-mib", cmp.Or(c.Liana.MemoryMiB, defaultMemoryMiB),
		"memory limit of each Liana node, and size of the buffer pools of PostgreSQL and MySQL, in MiB")

	f.StringVar(&c.ProfileDir, "profile-dir", "",
		"directory for a CPU profile of each Liana system in the last round of each comparison")
	f.IntVar(&c.HiddenUsers, "hidden-users", 1000, "number of hidden users in each Liana system")
	f.IntVar(&c.PoolSize, "pool", 0, "connections to PostgreSQL and MySQL (0: the fastest number in repeated trials)")
}

// defaultLianad returns the lianad binary next to this executable. If there is none, as under "go
// run", it returns bin/lianad.
func defaultLianad() string {
	if self, err := os.Executable(); err == nil {
		sibling := filepath.Join(filepath.Dir(self), "lianad")
		if _, err := os.Stat(sibling); err == nil {
			return sibling
		}
	}
	return filepath.Join("bin", "lianad")
}

// Validate checks the shared flags, makes the paths absolute and parses --ids.
func (c *Config) Validate() error {
	if c.Output != "table" && c.Output != "json" {
		return fmt.Errorf("--output-format: unknown format %q (allowed: table, json)", c.Output)
	}
	if c.PoolSize < 0 || c.PoolSize > 256 {
		return fmt.Errorf("--pool: %d is out of range (allowed: 0 to 256)", c.PoolSize)
	}
	if c.HiddenUsers < 0 {
		return errors.New("--hidden-users must not be negative")
	}

	if c.Targets != nil && len(c.Targets) == 0 {
		return errors.New("--targets: at least one system is required")
	}
	for _, name := range c.Targets {
		if err := c.checkTarget(name); err != nil {
			return err
		}
	}
	if strings.Contains(c.Liana.Addr, "@") {
		return errors.New("--liana-addr: want host:port without a user name or password")
	}

	err := errors.Join(datadir.CheckLocalPath("--work-dir", c.WorkDir),
		datadir.CheckLocalPath("--result-file", c.ResultFile),
		datadir.CheckLocalPath("--baseline", c.Baseline), datadir.CheckLocalPath("--profile-dir", c.ProfileDir),
		datadir.CheckLocalPath("--store-dir", c.StoreDir), datadir.CheckLocalPath("--lianad", c.Liana.Binary))
	if err != nil {
		return err
	}

	binary, err := filepath.Abs(c.Liana.Binary)
	if err != nil {
		return fmt.Errorf("--lianad: %w", err)
	}
	c.Liana.Binary = binary
	if c.WorkDir, err = filepath.Abs(c.WorkDir); err != nil { // Servers run in another directory.
		return fmt.Errorf("--work-dir: %w", err)
	}
	if c.Baseline != "" {
		if c.Baseline, err = filepath.Abs(c.Baseline); err != nil {
			return fmt.Errorf("--baseline: %w", err)
		}
	}

	c.ids, err = workload.ParseIDs(c.IDs)
	return err
}

// NewMix returns the named workload with the configured seed and IDs. Validate must have succeeded.
func (c *Config) NewMix(name string, users, notes int) (*workload.Mix, error) {
	return workload.NewMix(name, c.Seed, users, notes, c.ids)
}

// NewTimelines returns timelines with the configured seed and IDs. Validate must have succeeded.
func (c *Config) NewTimelines(shape workload.TimelineShape) *workload.Timelines {
	return workload.NewTimelines(shape, c.Seed, c.ids)
}

// VertexIDs returns the parsed form of IDs. Validate must have succeeded.
func (c *Config) VertexIDs() workload.IDs { return c.ids }

func (c *Config) checkTarget(name string) error {
	parts := strings.Split(name, "+")
	if !slices.Contains(target.Names(), parts[0]) {
		return fmt.Errorf("--targets: unknown system %q (allowed: %v)", parts[0], target.Names())
	}
	allowed := []string{"cold", "evicted", "empty", "unaged", "periods"}
	if strings.HasPrefix(name, "liana") {
		allowed = append(allowed, "baseline", "unhidden", "tls", "linearizable", "java")
	}
	for _, option := range parts[1:] {
		if !slices.Contains(allowed, option) {
			return fmt.Errorf("--targets: unknown option %q in %q (allowed: %v)", option, name, allowed)
		}
	}
	if target.HasOption(name, "java") && !target.SupportsJava(name) {
		return fmt.Errorf("--targets: %q: +java needs integer IDs and the client's default settings, "+
			"and excludes +tls, +linearizable and +periods", name)
	}
	if target.HasOption(name, "baseline") && c.Baseline == "" {
		return fmt.Errorf("--targets: %q needs --baseline, the directory of the other build", name)
	}
	return nil
}
