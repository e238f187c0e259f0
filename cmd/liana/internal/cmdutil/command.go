// Package cmdutil defines the flags and the parts of commands that several groups of commands share. Shared code
// that does not deal with commands or flags belongs in package cli.
package cmdutil

import (
	"context"
	"io"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// TakesNegatives marks commands whose last argument is a number that may be negative.
const TakesNegatives = "liana.takes-negatives"

// NewGroup returns a command that only contains subcommands. It fails for an unknown subcommand,
// whereas cobra's default is to print help and succeed.
func NewGroup(use, short string, children ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		Args:  cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return cli.Usagef("unknown command %q for %q", args[0], cmd.CommandPath())
			}
			return cli.Usagef("%q requires a subcommand", cmd.CommandPath())
		},
	}
	cmd.AddCommand(children...)
	return cmd
}

// PrintCall calls a unary method and prints its response as JSON, or with the table function.
func PrintCall[Req, Resp proto.Message](ctx context.Context, env *cli.Env,
	method func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req, table func(io.Writer, Resp),
) error {
	resp, err := method(ctx, req)
	if err != nil {
		return err
	}
	return env.Out.Message(resp, func(w io.Writer) { table(w, resp) })
}
