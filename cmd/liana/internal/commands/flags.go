package commands

import (
	"io"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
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

func addFormatFlag(format *string, flags *pflag.FlagSet) {
	flags.StringVarP(format, "output-format", "o", "table", "output format: table or json")
}

// wantsJSON reports whether an invalid command line selects JSON output. Cobra stops at the first mistake, so it
// may not have seen the flag.
func wantsJSON(args []string) bool {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.SetOutput(io.Discard)

	var format string
	addFormatFlag(&format, flags)
	_ = flags.Parse(args) // The caller reports the mistake.
	return format == "json"
}

func addTLSFlags(f *cli.TLSOptions, flags *pflag.FlagSet) {
	flags.BoolVar(&f.Enabled, "tls", false, "use TLS, and verify the server with the system's CA certificates")
	flags.StringVar(&f.CAFile, "ca", "",
		"use TLS, and verify the server with the CA in this PEM file (default: $LIANA_CA)")
	flags.StringVar(&f.CertFile, "cert", "", "PEM file with a client certificate for mutual TLS (default: $LIANA_CERT)")
	flags.StringVar(&f.KeyFile, "cert-key", "", "PEM file with the private key for --cert (default: $LIANA_CERT_KEY)")
	flags.BoolVar(&f.Insecure, "insecure", false, "allow sending the API key to a remote host without TLS")
}
