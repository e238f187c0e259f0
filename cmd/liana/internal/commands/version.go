package commands

import (
	"fmt"
	"io"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

type buildVersion struct {
	Version string `json:"version"`
	Go      string `json:"go"`
	API     string `json:"api"`
}

func newVersionCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print the version of this client",
		Example: `  liana version`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			v := buildVersion{Version: cmd.Root().Version, Go: runtime.Version(), API: "liana.v1"}
			return env.Out.Value(v, func(w io.Writer) {
				fmt.Fprintf(w, "liana %s (%s, API %s)\n", v.Version, v.Go, v.API)
			})
		},
	}
}
