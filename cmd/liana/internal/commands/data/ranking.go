package data

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// NewRankingCommand returns the command "liana ranking".
func NewRankingCommand(env *cli.Env) *cobra.Command {
	return cmdutil.NewGroup("ranking", "Read the rankings that the schema declares", newRankingGetCommand(env),
		newRankingListCommand(env))
}

func newRankingListCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the names of the rankings",
		Long:    `List the names of the rankings. "liana schema get" prints their definitions.`,
		Example: "  liana ranking list",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			schema, err := env.FetchSchema(cmd.Context())
			if err != nil {
				return err
			}

			names := []string{}
			for _, def := range schema.Rankings() {
				names = append(names, def.Name)
			}
			return env.Out.Value(map[string]any{"rankings": names}, func(w io.Writer) {
				for _, name := range names {
					fmt.Fprintln(w, name)
				}
			})
		},
	}
}

func newRankingGetCommand(env *cli.Env) *cobra.Command {
	var limit uint32
	cmd := &cobra.Command{
		Use:   "get NAME",
		Short: "List the vertices with the highest counts",
		Long: `List the vertices with the highest counts in a ranking. Vertices with the same count are ordered
by ID. The result is exact, but up to 10 seconds old. It omits hidden vertices.`,
		Example: "  liana ranking get hot_notes --limit 10",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if limit == 0 {
				return cli.Usagef("--limit: want 1 to 1000, got 0")
			}

			req := &lianav1.GetRankingRequest{Name: args[0], Limit: limit}
			return cmdutil.PrintCall(cmd.Context(), env, env.Graph().GetRanking, req,
				func(w io.Writer, resp *lianav1.GetRankingResponse) {
					// The window of a metric is shorter than declared until enough periods have passed.
					if resp.GetSince() != 0 {
						env.Logf("the window %s", describeWindow(cmd.Context(), env, args[0], resp.GetSince()))
					}
					printRanking(w, resp)
				})
		},
	}

	cmd.Flags().Uint32Var(&limit, "limit", 100, "maximum number of vertices to list, up to 1000")
	return cmd
}

// describeWindow names the bounds of a ranking's window in its time zone. The ranking has already been read, so without
// access to its definition, this names only the start, in UTC.
func describeWindow(ctx context.Context, env *cli.Env, name string, since int64) string {
	var def *graph.RankingDef
	if schema, err := env.FetchSchema(ctx); err == nil {
		def, _ = schema.Ranking(name)
	}
	if def == nil {
		return "starts at " + cli.FormatTime(since)
	}

	text := "starts at " + cli.FormatTimeIn(since, def.Calendar())
	if !def.Slides() {
		text += " and ends at " + cli.FormatTimeIn(def.Until(since), def.Calendar())
	}
	return text
}

func printRanking(w io.Writer, resp *lianav1.GetRankingResponse) {
	fmt.Fprintln(w, "RANK\tVERTEX\tCOUNT")
	for i, e := range resp.GetEntries() {
		fmt.Fprintf(w, "%d\t%s\t%d\n", i+1, cli.FormatVertex(e.GetVertex()), e.GetCount())
	}
}
