// Package command implements the command line of lianad.
//
// It handles flags, signals, exit codes and other process-wide state. Package server/node assembles
// the node, and docs/reference/settings.md describes the settings.
package command

import (
	"errors"
	"fmt"
	"io"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/node"
)

// Exit codes.
const (
	exitOK     = 0
	exitFailed = 1 // the node could not start or continue
	exitUsage  = 2 // invalid flags or configuration
	exitForced = 3 // a second signal or the stop timeout interrupted the shutdown
)

// Run executes a command line and returns the exit code. Tests inject faults through host.
func Run(host node.Host, args []string, stdout, stderr io.Writer) int {
	root := &cobra.Command{
		Use:           "lianad",
		Version:       host.Version,
		Short:         "Run a node of Liana, a store for likes, follows and counters",
		SilenceUsage:  true,
		SilenceErrors: true,
		Args:          noArguments,
		RunE:          showHelp,
	}

	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return node.ConfigError{Err: err} })
	root.AddCommand(newStartCommand(host), newConfigCommand(), newRecoverCommand(host), newVersionCommand(host.Version))
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)

	err := root.Execute()
	switch {
	case err == nil:
		return exitOK
	case errors.Is(err, errForcedStop):
		return exitForced
	}

	fmt.Fprintf(stderr, "lianad: %s\n", auth.Redact(err.Error()))
	if errors.As(err, new(node.ConfigError)) {
		return exitUsage
	}
	return exitFailed
}

func showHelp(cmd *cobra.Command, _ []string) error { return cmd.Help() }

func noArguments(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return node.ConfigError{
		Err: fmt.Errorf("unknown command or argument %q; see %s --help", args[0], cmd.CommandPath()),
	}
}

func newVersionCommand(version string) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Args:  noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "lianad %s %s %s/%s\n",
				version, runtime.Version(), runtime.GOOS, runtime.GOARCH)
			return err
		},
	}
}
