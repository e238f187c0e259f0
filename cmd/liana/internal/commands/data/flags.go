package data

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// readFlags select the consistency level of a read.
type readFlags struct {
	// consistency is set before the command runs. It is nil if no flag is given.
	consistency *lianav1.Consistency
}

func (f *readFlags) register(cmd *cobra.Command) {
	token := cmd.Flags().String("token", "",
		"read data at least as fresh as this consistency token, which an earlier command printed with -o json")
	linearizable := cmd.Flags().Bool("linearizable", false,
		"see every write that was acknowledged before the read started")
	maxStaleness := cmd.Flags().Duration("max-staleness", 0,
		"accept data up to this old, from 1s to 24h, if no newer copy can be reached")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		switch {
		case *token != "" && *linearizable:
			return cli.Usagef("--token and --linearizable cannot be used together")
		case *maxStaleness != 0 && *linearizable:
			return cli.Usagef("--max-staleness and --linearizable cannot be used together")
		case *maxStaleness != 0:
			millis := maxStaleness.Milliseconds()
			if _, err := graph.ParseMaxStaleness("", millis); err != nil || millis == 0 {
				return cli.Usagef("--max-staleness must be from 1s to 24h")
			}
			f.consistency = &lianav1.Consistency{Token: *token, MaxStalenessMs: uint32(millis)}
		case *token != "":
			f.consistency = &lianav1.Consistency{Level: lianav1.ReadLevel_AT_LEAST_AS_FRESH, Token: *token}
		case *linearizable:
			f.consistency = &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE}
		}
		return nil
	}
}

// writeFlags are the flags of every command that writes one edge or counter.
type writeFlags struct{ token, requestID string }

func (f *writeFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.token, "token", "",
		"consistency token that an earlier write printed with -o json; the new token then covers both writes")
	cmd.Flags().StringVar(&f.requestID, "request-id", "",
		"idempotency key of 1 to 64 bytes; retries with the same ID are applied once")
}

func addDirectionFlag(cmd *cobra.Command, in *bool) {
	cmd.Flags().BoolVar(in, "in", false, "use incoming edges (default: outgoing)")
}

func addNeighborTypeFlag(cmd *cobra.Command, neighborType *string) {
	cmd.Flags().StringVar(neighborType, "neighbor-type", "",
		"include only edges that connect to a vertex of this type, such as comment (default: all types)")
}

// addLabelFilterFlag rejects an empty or repeated label, which would silently select other edges.
func addLabelFilterFlag(cmd *cobra.Command, label *string) {
	const usage = "include only edges that have this `label`; a comma is part of the label"
	cmd.Flags().Func("label", usage, func(text string) error {
		if text == "" || *label != "" {
			return errors.New("want exactly one label that is not empty")
		}
		*label = text
		return nil
	})
}

func addWindowFlags(cmd *cobra.Command, f *cli.WindowFlags) {
	cmd.Flags().StringVar(&f.Since, "since", "",
		"include only edges with this timestamp or a later one; a date is in UTC")
	cmd.Flags().StringVar(&f.Until, "until", "",
		"include only edges with a timestamp before this time; a date is in UTC")
	cmdutil.AddAllow1970Flag(&f.Allow1970, cmd)
}
