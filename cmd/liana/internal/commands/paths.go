package commands

import (
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/kv/localpath"
)

// checkLocalPaths rejects URLs in the path flags of a command, and in the arguments that its
// usage line calls DIR or FILE.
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
