package commands

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func newEdgeCommand(env *cli.Env) *cobra.Command {
	return newGroup("edge", "Read and write edges",
		newEdgeAddCommand(env), newEdgeUpdateCommand(env), newEdgeDeleteCommand(env), newEdgeToggleCommand(env),
		newEdgeHasCommand(env), newEdgeGetCommand(env), newEdgeCountCommand(env), newEdgeListCommand(env))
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
		Short:   "Show one edge with its time and properties",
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
			return env.Out.Message(resp, func(w io.Writer) {
				fmt.Fprintf(w, "SRC\tTYPE\tDST\tTIME\tPROPERTIES\n%s\n", formatEdgeRow(resp.GetEdge()))
			})
		},
	}
	flags.register(cmd)
	return cmd
}

func newEdgeCountCommand(env *cli.Env) *cobra.Command {
	flags := new(readFlags)
	var in bool
	var window cli.WindowFlags
	var neighborType string
	cmd := &cobra.Command{
		Use:   "count VERTEX TYPE",
		Short: "Count the edges of a vertex, optionally within a time range",
		Example: `  liana edge count note:7 like --in
  liana edge count user:42 like --neighbor-type comment
  liana edge count note:7 like --in --since 2013-03-01 --until 2013-04-01`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			vertex, err := cli.ParseVertex("VERTEX", args[0])
			if err != nil {
				return err
			}
			request := &lianav1.CountEdgesRequest{
				Vertex: vertex, Type: args[1], Direction: direction(in), NeighborType: neighborType,
				Consistency: flags.consistency,
			}
			if request.Window, err = window.Window(time.Now()); err != nil {
				return err
			}
			resp, err := env.Graph().CountEdges(cmd.Context(), request)
			if err != nil {
				return err
			}
			return env.Out.Message(resp, func(w io.Writer) { fmt.Fprintln(w, resp.GetCount()) })
		},
	}
	flags.register(cmd)
	addDirectionFlag(cmd, &in)
	addNeighborTypeFlag(cmd, &neighborType)
	addWindowFlags(cmd, &window)
	return cmd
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

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
