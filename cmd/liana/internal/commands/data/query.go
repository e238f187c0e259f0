package data

import (
	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
)

// NewQueryCommand returns the command "liana query".
func NewQueryCommand(env *cli.Env) *cobra.Command {
	return cmdutil.NewGroup("query", "Combine edge lists, or follow edges for several hops",
		newIntersectCommand(env), newUnionCommand(env), newDifferenceCommand(env), newTraverseCommand(env))
}
