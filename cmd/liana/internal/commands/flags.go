package commands

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// readFlags are the flags of commands that read.
type readFlags struct {
	token        string
	linearizable bool
}

func (f *readFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.token, "token", "", "read at least as fresh as this token of an earlier answer")
	cmd.Flags().BoolVar(&f.linearizable, "linearizable", false, "see everything acknowledged before the read began")
}

func (f *readFlags) consistency() (*lianav1.Consistency, error) {
	switch {
	case f.token != "" && f.linearizable:
		return nil, cli.Usagef("--token and --linearizable exclude each other")
	case f.token != "":
		return &lianav1.Consistency{Level: lianav1.ReadLevel_AT_LEAST_AS_FRESH, Token: f.token}, nil
	case f.linearizable:
		return &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE}, nil
	default:
		return nil, nil
	}
}

// waitFlag is the --wait flag of commands that write edges.
type waitFlag struct{ text string }

func (f *waitFlag) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.text, "wait", "both", "wait until durable: both (the edge and its inverse) or forward (the edge)")
}

func (f *waitFlag) wait() (lianav1.Wait, error) {
	switch f.text {
	case "both":
		return lianav1.Wait_BOTH, nil
	case "forward":
		return lianav1.Wait_FORWARD, nil
	default:
		return 0, cli.Usagef("--wait: want both or forward, got %q", f.text)
	}
}

func addDirectionFlag(cmd *cobra.Command, in *bool) {
	cmd.Flags().BoolVar(in, "in", false, "the edges that reach the vertex (default: those that leave it)")
}

func addWindowFlags(cmd *cobra.Command, since, until *string) {
	cmd.Flags().StringVar(since, "since", "", "only edges at this time or later")
	cmd.Flags().StringVar(until, "until", "", "only edges before this time")
}

func addBatchFlags(f *load.BatchOptions, cmd *cobra.Command) {
	cmd.Flags().IntVar(&f.BatchSize, "batch", 1000, "edges in one request (1 to 10000)")
	cmd.Flags().IntVar(&f.InFlight, "in-flight", 8, "requests on the way at once (1 to 256)")
}

func addTLSFlags(f *cli.TLSOptions, flags *pflag.FlagSet) {
	flags.BoolVar(&f.Enabled, "tls", false, "speak TLS, with a server that an authority of this system certified")
	flags.StringVar(&f.CAFile, "ca", "", "speak TLS, with a server that the authority in this PEM file certified (default: $LIANA_CA)")
	flags.StringVar(&f.CertFile, "cert", "", "PEM file of a client's certificate, where the server asks for one (default: $LIANA_CERT)")
	flags.StringVar(&f.KeyFile, "cert-key", "", "PEM file of its key (default: $LIANA_CERT_KEY)")
	flags.BoolVar(&f.Insecure, "insecure", false, "send an API key to another machine without TLS, for all on the way to read")
}
