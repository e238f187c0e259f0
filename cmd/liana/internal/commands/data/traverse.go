package data

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

type traverseFlags struct {
	readFlags
	neighborTypes          []string
	oldest                 bool
	window                 cli.WindowFlags
	depth, limit, maxEdges int32
}

func newTraverseCommand(env *cli.Env) *cobra.Command {
	flags := new(traverseFlags)
	cmd := &cobra.Command{
		Use:   "traverse VERTEX STEP [STEP...]",
		Short: "List the vertices that are reachable from a vertex",
		Long: `Traverse the graph breadth first from a vertex. Each vertex is listed once, with its minimum
depth and the vertex from which it was reached.

A STEP is TYPE[:in|:out][:LIMIT]. It gives the edge type, the direction (default out) and the
maximum number of edges to follow per vertex (default 1000). The last step repeats up to --depth.
If a step reaches several vertex types, the next step continues from those that have its edge type.

The exit code is 3 if --max-edges, or the default of LIMIT or --limit, has cut the answer short.`,
		Example: `  liana query traverse user:42 follow --depth 2
  liana query traverse user:42 follow like:50 --limit 500
  liana query traverse user:42 follow like --neighbor-type user,comment
  liana query traverse user:42 like like:in --since -7d -o json`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			request, err := flags.request(args)
			if err != nil {
				return err
			}
			return runTraverse(cmd.Context(), env, request)
		},
	}
	flags.register(cmd)
	addWindowFlags(cmd, &flags.window)
	cmd.Flags().StringSliceVar(&flags.neighborTypes, "neighbor-type", nil,
		"comma-separated vertex types to visit, one per step, such as user,comment; an empty entry allows any type")
	cmd.Flags().BoolVar(&flags.oldest, "oldest", false,
		"follow each vertex's oldest edges first (default: newest first)")
	cmd.Flags().Int32Var(&flags.depth, "depth", 0, "maximum depth, up to 16 (default: the number of steps)")
	cmd.Flags().Int32Var(&flags.limit, "limit", 0, "maximum number of vertices, up to 100000 (default 10000)")
	cmd.Flags().Int32Var(&flags.maxEdges, "max-edges", 0,
		"maximum number of edges to read, up to 10000000 (default 1000000)")
	return cmd
}

func (f *traverseFlags) request(args []string) (*lianav1.TraverseRequest, error) {
	start, err := cli.ParseVertex("VERTEX", args[0])
	if err != nil {
		return nil, err
	}
	r := &lianav1.TraverseRequest{
		Start:       start,
		Depth:       f.depth,
		Limit:       f.limit,
		MaxEdges:    f.maxEdges,
		Consistency: f.consistency,
	}

	window, err := f.window.Window(time.Now())
	if err != nil {
		return nil, err
	}
	if n := len(f.neighborTypes); n != 0 && n != len(args[1:]) {
		return nil, cli.Usagef("--neighbor-type: want one element per step (%d), got %d", len(args[1:]), n)
	}

	for i, text := range args[1:] {
		step, err := parseStep(text)
		if err != nil {
			return nil, err
		}

		step.Window = window
		if len(f.neighborTypes) > 0 {
			step.NeighborType = f.neighborTypes[i]
		}
		if f.oldest {
			step.Order = lianav1.Order_OLDEST_FIRST
		}
		r.Steps = append(r.Steps, step)
	}

	return r, nil
}

// parseStep parses TYPE[:in|:out][:LIMIT].
func parseStep(text string) (*lianav1.Step, error) {
	edgeType, dir, rest := cutDirection(text)
	step := &lianav1.Step{Type: edgeType, Direction: cmp.Or(dir, lianav1.Direction_OUT)}
	valid := len(rest) == 0
	if len(rest) == 1 {
		limit, err := strconv.ParseInt(rest[0], 10, 32)
		step.Limit = int32(limit)
		valid = err == nil && limit > 0
	}
	if edgeType == "" || !valid {
		return nil, cli.Usagef("STEP: want TYPE[:in|:out][:LIMIT], such as like:in:50, got %q", text)
	}
	return step, nil
}

// runTraverse collects all results before printing them, so that the columns can be aligned.
func runTraverse(ctx context.Context, env *cli.Env, request *lianav1.TraverseRequest) error {
	result := new(lianav1.TraverseResponse)
	err := cli.Receive(ctx, env.Conn.Timeout, env.Graph().Traverse, request,
		func(part *lianav1.TraverseResponse) error {
			result.Vertices = append(result.Vertices, part.GetVertices()...)
			result.End = part.GetEnd()
			return nil
		})
	if err != nil {
		return err
	}

	if err := env.Out.Message(result, func(w io.Writer) { printReached(w, result.GetVertices()) }); err != nil {
		return err
	}

	var incomplete error
	for _, truncation := range result.GetEnd().GetTruncations() {
		if !env.Out.JSON {
			fmt.Fprintln(env.Stderr, formatTruncation(truncation, result.GetEnd()))
		}
		if !isRequested(truncation, request) {
			incomplete = &cli.ExitError{Code: cli.ExitPartial}
		}
	}
	return incomplete
}

// isRequested reports whether a truncation is due to a number of results that the user has asked for.
func isRequested(truncation *lianav1.TraverseTruncation, request *lianav1.TraverseRequest) bool {
	switch truncation.GetLimit() {
	case lianav1.TraverseTruncation_STEP_LIMIT:
		step := min(max(int(truncation.GetDepth()), 1), len(request.Steps))
		return request.Steps[step-1].Limit != 0
	case lianav1.TraverseTruncation_VERTICES:
		return request.Limit != 0
	}
	return false
}

func printReached(w io.Writer, vertices []*lianav1.ReachedVertex) {
	fmt.Fprintln(w, "DEPTH\tVERTEX\tFROM")
	for _, v := range vertices {
		fmt.Fprintf(w, "%d\t%s\t%s\n", v.GetDepth(), cli.FormatVertex(v.GetVertex()), cli.FormatVertex(v.GetFrom()))
	}
}

func formatTruncation(truncation *lianav1.TraverseTruncation, end *lianav1.TraverseEnd) string {
	switch truncation.GetLimit() {
	case lianav1.TraverseTruncation_STEP_LIMIT:
		limits := end.GetStepLimits()
		limit := int32(0)
		if n := len(limits); n > 0 {
			limit = limits[min(int(truncation.GetDepth()), n)-1]
		}
		return fmt.Sprintf("depth %d: %d vertices have more than %d edges; their remaining edges were not followed",
			truncation.GetDepth(), truncation.GetVertices(), limit)
	case lianav1.TraverseTruncation_VERTICES:
		return fmt.Sprintf("depth %d: stopped at %d vertices; raise --limit to see more",
			truncation.GetDepth(), end.GetLimit())
	}
	return fmt.Sprintf("depth %d: stopped after reading %s; raise --max-edges to see more",
		truncation.GetDepth(), cli.Plural(end.GetEdgesRead(), "edge"))
}
