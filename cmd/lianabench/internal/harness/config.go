package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	"github.com/lianadb/liana/kv/localpath"
)

// Config is what all commands share.
type Config struct {
	Targets []string
	IDs     string
	Seed    uint64
	WorkDir string
	Output  string
	Quiet   bool
	Liana   target.LianaOptions
}

// AddFlags adds the common flags. Without targets there is no choice of them.
func (c *Config) AddFlags(cmd *cobra.Command, targets []string) {
	f := cmd.Flags()
	if targets != nil {
		f.StringSliceVar(&c.Targets, "targets", targets, "systems to measure, the first is compared with the others: liana, liana-stream, redis-fsync, redis, redis-bitmap, postgres")
	}
	f.StringVar(&c.IDs, "ids", "scattered", "vertex ids: scattered (over 62 bits) or dense (1 … n)")
	f.Uint64Var(&c.Seed, "seed", 1, "seed of all operations")
	f.StringVar(&c.WorkDir, "work-dir", os.TempDir(), "where the servers' data goes; the disk that is measured")
	f.StringVarP(&c.Output, "output", "o", "table", "table or json, to standard output")
	f.BoolVarP(&c.Quiet, "quiet", "q", false, "no progress on standard error")
	f.StringVar(&c.Liana.Binary, "lianad", defaultLianad(), "path of the server binary")
	f.StringVar(&c.Liana.Addr, "liana-addr", "", "measure the running server at this gRPC address instead of starting one")
	f.IntVar(&c.Liana.Shards, "shards", 0, "shards of a started lianad (0: its own default; 4 in a cluster)")
	f.IntVar(&c.Liana.Conns, "conns", 4, "gRPC connections, shared by all callers")
	f.StringVar(&c.Liana.API, "api", target.APIMutate, "call for batches: mutate (MutateEdges) or stream (StreamMutations)")
	f.BoolVar(&c.Liana.WaitForward, "wait-forward", false, "writes wait for the edge only, not for its inverse")
	f.BoolVar(&c.Liana.Linearizable, "linearizable", false, "reads confirm the leader")
}

// defaultLianad is the server that was built beside this program, or, under "go
// run", the one in bin.
func defaultLianad() string {
	if self, err := os.Executable(); err == nil {
		sibling := filepath.Join(filepath.Dir(self), "lianad")
		if _, err := os.Stat(sibling); err == nil {
			return sibling
		}
	}
	return filepath.Join("bin", "lianad")
}

// Validate checks what is common to all commands.
func (c *Config) Validate() (workload.IDs, error) {
	if c.Output != "table" && c.Output != "json" {
		return workload.IDs{}, fmt.Errorf("--output: %q is neither table nor json", c.Output)
	}
	if c.Liana.API != target.APIMutate && c.Liana.API != target.APIStream {
		return workload.IDs{}, fmt.Errorf("--api: %q is neither mutate nor stream", c.Liana.API)
	}
	if c.Targets != nil && len(c.Targets) == 0 {
		return workload.IDs{}, errors.New("--targets: name at least one")
	}
	for _, name := range c.Targets {
		if !slices.Contains(target.Names(), name) {
			return workload.IDs{}, fmt.Errorf("--targets: %q is none of %v", name, target.Names())
		}
	}
	if strings.Contains(c.Liana.Addr, "@") {
		return workload.IDs{}, errors.New("--liana-addr: want host:port without a user name or password")
	}
	err := errors.Join(localpath.Check("--work-dir", c.WorkDir), localpath.Check("--lianad", c.Liana.Binary))
	if err != nil {
		return workload.IDs{}, err
	}
	binary, err := filepath.Abs(c.Liana.Binary)
	if err != nil {
		return workload.IDs{}, fmt.Errorf("--lianad: %w", err)
	}
	c.Liana.Binary = binary
	return workload.ParseIDs(c.IDs)
}
