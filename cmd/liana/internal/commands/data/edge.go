package data

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// NewEdgeCommand returns the command "liana edge".
func NewEdgeCommand(env *cli.Env) *cobra.Command {
	return cmdutil.NewGroup("edge", "Read and write edges",
		newEdgeAddCommand(env), newEdgeUpdateCommand(env), newEdgeDeleteCommand(env), newEdgeToggleCommand(env),
		newEdgeHasCommand(env), newEdgeGetCommand(env), newEdgeCountCommand(env), newEdgeListCommand(env),
		newEdgeClearCommand(env))
}

// parseEndpoints parses the vertices in the arguments SRC TYPE DST.
func parseEndpoints(args []string) (src, dst *lianav1.Vertex, err error) {
	if src, err = cli.ParseVertex("SRC", args[0]); err != nil {
		return nil, nil, err
	}
	if dst, err = cli.ParseVertex("DST", args[2]); err != nil {
		return nil, nil, err
	}
	return src, dst, nil
}

func newEdgeGetCommand(env *cli.Env) *cobra.Command {
	flags := new(readFlags)
	cmd := &cobra.Command{
		Use:     "get SRC TYPE DST",
		Short:   "Show one edge with its time, labels, expiry and properties",
		Example: `  liana edge get user:42 like note:7`,
		Args:    cobra.ExactArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			src, dst, err := parseEndpoints(args)
			if err != nil {
				return err
			}

			resp, err := env.Graph().GetEdge(cmd.Context(),
				&lianav1.GetEdgeRequest{Src: src, Type: args[1], Dst: dst, Consistency: flags.consistency})
			if err != nil {
				return err
			}
			return env.Out.Message(resp, func(w io.Writer) { new(edgeTable).print(w, resp.GetEdge()) })
		},
	}

	flags.register(cmd)
	return cmd
}

func newEdgeCountCommand(env *cli.Env) *cobra.Command {
	flags := new(readFlags)
	var in, byLabel bool
	var window cli.WindowFlags
	var neighborType, label string
	var top uint32
	var series seriesFlags
	cmd := &cobra.Command{
		Use:   "count VERTEX TYPE",
		Short: "Count the edges of a vertex, optionally by label, by period or within a time range",
		Long: `Count the edges of a vertex, optionally by label, by period or within a time range.

With --by-period, --since alone selects the periods that begin at or after it, or else the current one.
Together with --until, each bound that has passed must be the start of a period.`,
		Example: `  liana edge count note:7 like --in
  liana edge count user:42 like --neighbor-type comment
  liana edge count note:7 like --in --since 2013-03-01 --until 2013-04-01
  liana edge count note:7 reaction --in --label heart
  liana edge count note:7 reaction --in --by-label --limit 3
  liana edge count note:7 like --in --by-period --since -30d --time-zone Europe/Berlin`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			vertex, err := cli.ParseVertex("VERTEX", args[0])
			if err != nil {
				return err
			}

			request := &lianav1.CountEdgesRequest{
				Vertex:       vertex,
				Type:         args[1],
				Direction:    direction(in),
				NeighborType: neighborType,
				Label:        label,
				Consistency:  flags.consistency,
			}

			if cmd.Flags().Changed("limit") && !byLabel {
				return cli.Usagef("--limit requires --by-label")
			}
			if top == 0 {
				return cli.Usagef("--limit: want 1 to 100, got 0")
			}
			if err := series.check(cmd); err != nil {
				return err
			}
			if series.byPeriod {
				return series.print(cmd.Context(), env, request, window)
			}

			if byLabel {
				request.TopLabels = top
			}
			if request.Window, err = window.Window(time.Now()); err != nil {
				return err
			}

			resp, err := env.Graph().CountEdges(cmd.Context(), request)
			if err != nil {
				return err
			}

			return env.Out.Message(resp, func(w io.Writer) {
				if byLabel {
					fmt.Fprintln(w, "LABEL\tCOUNT")
					for _, row := range formatLabelCounts(resp.GetLabels(), "\t") {
						fmt.Fprintln(w, row)
					}
				} else {
					fmt.Fprintln(w, resp.GetCount())
				}
			})
		},
	}

	flags.register(cmd)
	addDirectionFlag(cmd, &in)
	addNeighborTypeFlag(cmd, &neighborType)
	addWindowFlags(cmd, &window)
	addLabelFilterFlag(cmd, &label)
	cmd.Flags().BoolVar(&byLabel, "by-label", false, "print the count of each label, most used first")
	cmd.Flags().Uint32Var(&top, "limit", 100, "with --by-label, the number of labels to print; the rest are summed")
	series.register(cmd)
	cmd.MarkFlagsMutuallyExclusive("label", "by-label")
	cmd.MarkFlagsMutuallyExclusive("by-period", "by-label")
	return cmd
}

// formatLabelCounts returns each label joined to its count by sep, followed by the remainder if there is one.
func formatLabelCounts(counts *lianav1.LabelCounts, sep string) (out []string) {
	for _, c := range counts.GetTop() {
		out = append(out, fmt.Sprintf("%s%s%d", formatLabels(c.Label), sep, c.Count))
	}
	if counts.GetOther() > 0 {
		out = append(out, fmt.Sprintf("(other)%s%d", sep, counts.Other))
	}
	return out
}

// formatLabels joins labels with commas, or returns "-" if there are none. Labels are untrusted, so it
// quotes those that could be mistaken for a placeholder or for several labels.
func formatLabels(labels ...string) string {
	var out []string
	for _, label := range labels {
		if label == "-" || strings.ContainsAny(label, ",(") {
			out = append(out, strconv.Quote(label))
		} else {
			out = append(out, cli.Escape(label))
		}
	}
	return cmp.Or(strings.Join(out, ","), "-")
}

// parseVertices parses each element of args. name identifies the arguments in error messages.
func parseVertices(name string, args []string) (vertices []*lianav1.Vertex, err error) {
	vertices = make([]*lianav1.Vertex, len(args))
	for i := 0; i < len(args) && err == nil; i++ {
		vertices[i], err = cli.ParseVertex(name, args[i])
	}
	return vertices, err
}

// cutDirection parses TYPE[:in|:out] at the start of text, and returns the remaining colon-separated
// parts. The direction is unspecified if text has none.
func cutDirection(text string) (edgeType string, dir lianav1.Direction, rest []string) {
	parts := strings.Split(text, ":")
	if len(parts) > 1 && (parts[1] == "in" || parts[1] == "out") {
		return parts[0], direction(parts[1] == "in"), parts[2:]
	}
	return parts[0], 0, parts[1:]
}

func direction(in bool) lianav1.Direction {
	if in {
		return lianav1.Direction_IN
	}
	return lianav1.Direction_OUT
}
