package data

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func newEdgeClearCommand(env *cli.Env) *cobra.Command {
	var in, wait bool
	var since, until string
	cmd := &cobra.Command{
		Use:   "clear VERTEX TYPE",
		Short: "Delete the edges in one list of a vertex",
		Long: `Start a background job that deletes the outgoing or incoming edges of one type, including hidden
ones. The vertex still accepts new edges. "liana vertex status" prints the progress.

A vertex runs one job at a time. While another of its lists is being cleared, or while it is being
deleted, hidden or unhidden, the command fails. Use --wait to clear several lists in a row.

--since and --until take a relative time or a time with a zone, such as 2026-12-17T00:00:00+08:00.
They reject a plain date.

The command asks for confirmation, so a script must add --yes.`,
		Example: `  liana edge clear user:90 like --wait
  liana edge clear user:42 follow --in
  liana edge clear user:42 viewed --until -30d
  liana edge clear user:42 follow --in --since 2026-12-17T09:00:00Z --until 2026-12-17T10:00:00Z`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			req := &lianav1.ClearEdgesRequest{Type: args[1], Direction: direction(in)}
			if cmd.Flags().Changed("since") {
				if req.Since, err = cli.ParseExactTime("--since", since, time.Now()); err != nil {
					return err
				}
			}
			if cmd.Flags().Changed("until") && until != "now" { // An empty value must not clear the whole list.
				if req.Until, err = cli.ParseExactTime("--until", until, time.Now()); err != nil {
					return err
				}
			}
			if req.Vertex, err = cli.ParseVertex("VERTEX", args[0]); err != nil {
				return err
			}

			action := fmt.Sprintf("delete %s in the cluster at %s", describeClear(req), env.Conn.Addr)
			if err := env.RequireConfirmation(cmd.Context(), action); err != nil {
				return err
			}

			if wait {
				env.History().EdgeTypes = []string{req.Type}
				if err := env.History().Advance(cmd.Context()); err != nil {
					return err
				}
			}
			job, err := env.Graph().ClearEdges(cmd.Context(), req)
			if err != nil {
				return err
			}

			report := jobReport{vertex: req.Vertex, clearedType: req.Type, finalState: "cleared", await: wait}
			return report.print(cmd.Context(), env, job)
		},
	}
	addDirectionFlag(cmd, &in)
	cmd.Flags().StringVar(&since, "since", "", "delete only edges with a timestamp at or after this time")
	cmd.Flags().StringVar(&until, "until", "", "delete only edges with a timestamp before this time (default: now)")
	cmd.Flags().BoolVar(&wait, "wait", false, jobWaitHelp)
	cmdutil.AddYesFlag(cmd, env)
	return cmd
}

// describeClear names the edges that req deletes, such as "all incoming follow edges of user:42".
func describeClear(req *lianav1.ClearEdgesRequest) string {
	dir := "outgoing"
	if req.Direction == lianav1.Direction_IN {
		dir = "incoming"
	}
	edges := fmt.Sprintf("%s %s edges of %s", dir, req.Type, cli.FormatVertex(req.Vertex))

	switch {
	case req.Since != 0 && req.Until != 0:
		return "the " + edges + " from " + cli.FormatTime(req.Since) + " until " + cli.FormatTime(req.Until)
	case req.Since != 0:
		return "the " + edges + " since " + cli.FormatTime(req.Since)
	case req.Until != 0:
		return "the " + edges + " from before " + cli.FormatTime(req.Until)
	}
	return "all " + edges
}
