package cmdutil

import (
	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// AckFlag is the --ack flag of commands that write edges.
type AckFlag struct{ text string }

// Register adds the flag to cmd.
func (f *AckFlag) Register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.text, "ack", "both", "which copies of the edge must be durable before a write "+
		"returns: both (source and destination) or forward (source only)")
}

// Wait parses the value of the flag.
func (f *AckFlag) Wait() (lianav1.Wait, error) {
	switch f.text {
	case "both":
		return lianav1.Wait_BOTH, nil
	case "forward":
		return lianav1.Wait_FORWARD, nil
	default:
		return 0, cli.Usagef("--ack: want both or forward, got %q", f.text)
	}
}

// AddYesFlag adds the flag of every command that calls env.RequireConfirmation.
func AddYesFlag(cmd *cobra.Command, env *cli.Env) {
	cmd.Flags().BoolVar(&env.Yes, "yes", false, "confirm in advance; without a terminal, nothing else confirms")
}

// AddAllow1970Flag adds --allow-1970.
func AddAllow1970Flag(allow *bool, cmd *cobra.Command) {
	cmd.Flags().BoolVar(allow, "allow-1970", false, "accept times before 1971, which usually result from a wrong unit")
}

// AddBatchFlags adds --batch and --in-flight.
func AddBatchFlags(f *load.BatchOptions, cmd *cobra.Command) {
	// Large batches need less CPU per edge, because more of their edges share a list or a Raft entry.
	cmd.Flags().IntVar(&f.BatchSize, "batch", 8000, "edges per request, 1 to 10000")
	cmd.Flags().IntVar(&f.InFlight, "in-flight", 2, "maximum number of concurrent requests, 1 to 256")
}
