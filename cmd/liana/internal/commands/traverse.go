package commands

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// traverseFlags are the flags of `traverse`.
type traverseFlags struct {
	readFlags
	oldest                 bool
	since, until           string
	depth, limit, maxEdges int32
}

func newTraverseCommand(env *cli.Env) *cobra.Command {
	flags := new(traverseFlags)
	cmd := &cobra.Command{
		Use:   "traverse VERTEX STEP [STEP...]",
		Short: "Walk along edges: who is reached in how many steps",
		Long: `Walk along edges from a vertex, breadth first: each vertex is shown once, with its
least depth and a vertex one step before it.

A step is TYPE[:in|:out][:LIMIT]: the edges that it follows, out of a vertex unless "in"
is said, and how many of each vertex (1000). The last step is repeated up to --depth.`,
		Example: `  liana traverse user:42 follow --depth 2
  liana traverse user:42 follow like:50 --limit 500
  liana traverse user:42 like like:in --since -7d -o json`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			request, err := flags.request(args)
			if err != nil {
				return err
			}
			return runTraverse(cmd.Context(), env, env.Graph(), request)
		},
	}
	flags.register(cmd)
	addWindowFlags(cmd, &flags.since, &flags.until)
	cmd.Flags().BoolVar(&flags.oldest, "oldest", false, "oldest edges of a vertex first (default: newest first)")
	cmd.Flags().Int32Var(&flags.depth, "depth", 0, "steps, at most 16 (default: as many as are given)")
	cmd.Flags().Int32Var(&flags.limit, "limit", 0, "vertices to reach, at most 100000 (default 10000)")
	cmd.Flags().Int32Var(&flags.maxEdges, "max-edges", 0, "edges to read, at most 10000000 (default 1000000)")
	return cmd
}

func (f *traverseFlags) request(args []string) (*lianav1.TraverseRequest, error) {
	start, err := cli.ParseVertex("VERTEX", args[0])
	if err != nil {
		return nil, err
	}
	r := &lianav1.TraverseRequest{Start: start, Depth: f.depth, Limit: f.limit, MaxEdges: f.maxEdges}
	window, err := cli.ParseWindow(f.since, f.until, time.Now())
	if err != nil {
		return nil, err
	}
	for _, text := range args[1:] {
		step, err := parseStep(text)
		if err != nil {
			return nil, err
		}
		step.Window = window
		if f.oldest {
			step.Order = lianav1.Order_OLDEST_FIRST
		}
		r.Steps = append(r.Steps, step)
	}
	r.Consistency, err = f.consistency()
	return r, err
}

// parseStep reads TYPE[:in|:out][:LIMIT].
func parseStep(text string) (*lianav1.Step, error) {
	parts := strings.Split(text, ":")
	edgeType, dir := parts[0], lianav1.Direction_OUT
	parts = parts[1:]
	if len(parts) > 0 && (parts[0] == "in" || parts[0] == "out") {
		dir = direction(parts[0] == "in")
		parts = parts[1:]
	}
	step := &lianav1.Step{Type: edgeType, Direction: dir}
	if len(parts) > 0 {
		limit, err := strconv.ParseInt(parts[0], 10, 32)
		if err != nil || limit < 1 {
			return nil, cli.Usagef("STEP: want TYPE[:in|:out][:LIMIT], such as like:in:50, got %q", text)
		}
		step.Limit = int32(limit)
		parts = parts[1:]
	}
	if edgeType == "" || len(parts) > 0 {
		return nil, cli.Usagef("STEP: want TYPE[:in|:out][:LIMIT], such as like:in:50, got %q", text)
	}
	return step, nil
}

// runTraverse prints what is reached once the walk has ended: a table needs its widths.
func runTraverse(ctx context.Context, env *cli.Env, client lianav1.GraphClient, request *lianav1.TraverseRequest) error {
	result := new(lianav1.TraverseResponse)
	err := cli.Receive(ctx, env.Conn.Timeout, client.Traverse, request, func(part *lianav1.TraverseResponse) error {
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
	if env.Out.JSON {
		return nil
	}
	for _, truncation := range result.GetEnd().GetTruncations() {
		fmt.Fprintln(env.Stderr, formatTruncation(truncation, result.GetEnd()))
	}
	return nil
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
		return fmt.Sprintf("depth %d: %d vertices have more than %d edges; the rest was left out", truncation.GetDepth(), truncation.GetVertices(), limit)
	case lianav1.TraverseTruncation_VERTICES:
		return fmt.Sprintf("depth %d: ended at %d vertices; there may be more (--limit)", truncation.GetDepth(), end.GetLimit())
	}
	return fmt.Sprintf("depth %d: ended after %d edges; there may be more (--max-edges)", truncation.GetDepth(), end.GetEdgesRead())
}
