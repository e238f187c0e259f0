package commands

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/cmd/liana/internal/s3storage"
	"github.com/lianadb/liana/kv/datadir"
)

// checkLocalPaths returns an error if cmd was given a URL instead of a local path. It checks the
// path flags and the arguments named DIR, FILE or LOCATION in the usage line. A LOCATION may also be
// an S3 URL.
func checkLocalPaths(cmd *cobra.Command, args []string) error {
	var errs []error
	for i, name := range strings.Fields(cmd.Use)[1:] {
		if i < len(args) && (name == "DIR" || name == "FILE") {
			errs = append(errs, datadir.CheckLocalPath(name, args[i]))
		}
		if i < len(args) && name == "LOCATION" && !s3storage.IsURL(args[i]) {
			if err := datadir.CheckLocalPath(name, args[i]); err != nil {
				errs = append(errs, fmt.Errorf("%w, or s3://BUCKET/PREFIX", err))
			}
		}
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if isPathFlag(f.Name) {
			errs = append(errs, datadir.CheckLocalPath("--"+f.Name, f.Value.String()))
		}
	})
	return errors.Join(errs...)
}

func isPathFlag(name string) bool {
	return strings.HasSuffix(name, "-file") || strings.HasSuffix(name, "-dir") ||
		slices.Contains([]string{"file", "rejects", "ca", "cert", "cert-key"}, name)
}
