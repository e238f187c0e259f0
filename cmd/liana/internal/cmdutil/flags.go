package commands

import (
	"errors"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// rejectRepeatedFlags returns an error if args give a single-valued flag two different values, because pflag
// would silently keep the last. The error omits the values, which may contain passwords.
func rejectRepeatedFlags(cmd *cobra.Command, args []string) (err error) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	seen := map[string]string{}
	flags.AddFlagSet(cmd.Flags())
	// Cobra has already reported any syntax error, except during shell completion, which must ignore it.
	_ = flags.ParseAll(args, func(f *pflag.Flag, value string) error {
		_, isList := f.Value.(pflag.SliceValue)
		// A function flag sees every value and decides for itself.
		if old, ok := seen[f.Name]; ok && old != value && !isList && f.Value.Type() != "func" {
			err = cli.Usagef("--%s takes one value, but is repeated with different values", f.Name)
		}
		seen[f.Name] = value
		return err
	})
	return err
}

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

// AckFlag is the --ack flag of commands that write edges.
type AckFlag struct{ text string }

func (f *AckFlag) Register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.text, "ack", "both", "which copies of the edge must be durable before a write "+
		"returns: both (source and destination) or forward (source only)")
}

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

// AddYesFlag adds the flag of every command that calls env.Confirm or env.RequireConfirmation.
func AddYesFlag(cmd *cobra.Command, env *cli.Env) {
	cmd.Flags().BoolVar(&env.Yes, "yes", false, "confirm in advance, so that the command does not ask")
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
	AddAllow1970Flag(&f.Allow1970, cmd)
}

func AddAllow1970Flag(allow *bool, cmd *cobra.Command) {
	cmd.Flags().BoolVar(allow, "allow-1970", false, "accept times before 1971, which usually result from a wrong unit")
}

func addAllowDamagedFlag(allow *bool, cmd *cobra.Command) {
	cmd.Flags().BoolVar(allow, "allow-damaged", false,
		"accept text that looks as if another tool had damaged it, such as the string ID 1.31164E+18")
}

func AddBatchFlags(f *load.BatchOptions, cmd *cobra.Command) {
	// Large batches need less CPU per edge, because more of their edges share a list or a Raft entry.
	cmd.Flags().IntVar(&f.BatchSize, "batch", 8000, "edges per request, 1 to 10000")
	cmd.Flags().IntVar(&f.InFlight, "in-flight", 2, "maximum number of concurrent requests, 1 to 256")
}

func addTLSFlags(f *cli.TLSOptions, flags *pflag.FlagSet) {
	flags.BoolVar(&f.Enabled, "tls", false, "use TLS, and verify the server with the system's CA certificates")
	flags.StringVar(&f.CAFile, "ca", "",
		"use TLS, and verify the server with the CA in this PEM file (default: $LIANA_CA)")
	flags.StringVar(&f.CertFile, "cert", "", "PEM file with a client certificate for mutual TLS (default: $LIANA_CERT)")
	flags.StringVar(&f.KeyFile, "cert-key", "", "PEM file with the private key for --cert (default: $LIANA_CERT_KEY)")
	flags.BoolVar(&f.Insecure, "insecure", false, "allow sending the API key to a remote host without TLS")
}
