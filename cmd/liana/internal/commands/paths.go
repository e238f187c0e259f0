package commands

import (
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/kv/localpath"
)

// checkLocalPaths returns an error if cmd was given a URL instead of a local path. It checks the
// path flags and the arguments named DIR or FILE in the usage line.
func checkLocalPaths(cmd *cobra.Command, args []string) error {
	var errs []error
	for i, name := range strings.Fields(cmd.Use)[1:] {
		if i < len(args) && (name == "DIR" || name == "FILE") {
			errs = append(errs, localpath.Check(name, args[i]))
		}
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if isPathFlag(f.Name) {
			errs = append(errs, localpath.Check("--"+f.Name, f.Value.String()))
		}
	})
	return errors.Join(errs...)
}

func isPathFlag(name string) bool {
	return strings.HasSuffix(name, "-file") || strings.HasSuffix(name, "-dir") ||
		slices.Contains([]string{"output", "rejects", "scratch", "ca", "cert", "cert-key"}, name)
}
