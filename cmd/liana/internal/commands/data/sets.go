package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// setFlags are the flags of commands that combine two edge lists.
type setFlags struct {
	readFlags
	window                  cli.WindowFlags
	pageToken, neighborType string
	limit, maxEdges         int32
	count                   bool
}

func (f *setFlags) register(cmd *cobra.Command, limit string, window bool) {
	f.readFlags.register(cmd)
	addNeighborTypeFlag(cmd, &f.neighborType)
	cmd.Flags().Int32Var(&f.limit, "limit", 0, limit)
	cmd.Flags().Int32Var(&f.maxEdges, "max-edges", 0,
		"stop after scanning this many edges, up to 1000000, and exit with code 3 if the answer is incomplete")
	cmd.Flags().StringVar(&f.pageToken, "page-token", "", "continue from the next_page_token of an earlier page")
	if window {
		cmd.Flags().StringVar(&f.window.Since, "since", "",
			"from the second list, use only edges at this time or later")
		cmd.Flags().StringVar(&f.window.Until, "until", "", "from the second list, use only edges before this time")
		cmdutil.AddAllow1970Flag(&f.window.Allow1970, cmd)
	}
}

func (f *setFlags) registerCount(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.count, "count-only", false, "print only the number of vertices")
	cmd.MarkFlagsMutuallyExclusive("count-only", "limit")
}

const edgeListHelp = `A list is written VERTEX TYPE for outgoing edges, or VERTEX TYPE:in for incoming edges.
An inverse name also selects incoming edges, so liked_by means like:in. The members of a list are
the vertices at the other end of its edges.`

func newIntersectCommand(env *cli.Env) *cobra.Command {
	flags := new(setFlags)
	cmd := &cobra.Command{
		Use:   "intersect VERTEX TYPE VERTEX [VERTEX...] TYPE",
		Short: "List the vertices that are in both of two edge lists",
		Long: `List the vertices that are in both of two edge lists, such as the users you follow who liked a
note. Results are ordered by their time in the first list, newest first. If you give several
vertices for the second list, each of their lists is intersected with the first.

` + edgeListHelp,
		Example: `  liana query intersect user:42 follow note:7 like:in
  liana query intersect user:42 follow:in user:43 follow:in --count-only
  liana query intersect user:42 like user:43 like --neighbor-type comment
  liana query intersect user:42 follow note:7 note:8 note:9 like:in --limit 5
  liana query intersect user:42 follow user:7 user:8 follow:in --count-only`,
		Args: cobra.MinimumNArgs(4),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 4 {
				return intersectMany(cmd.Context(), env, flags, args)
			}
			return flags.combine(cmd.Context(), env, lianav1.SetOp_INTERSECTION, args)
		},
	}
	flags.register(cmd, "maximum results per page (default 100, max 10000), "+
		"or per intersection if you give more than two lists (default 3, max 1000)", true)
	flags.registerCount(cmd)
	return cmd
}

func newDifferenceCommand(env *cli.Env) *cobra.Command {
	flags := new(setFlags)
	cmd := &cobra.Command{
		Use:   "difference VERTEX TYPE VERTEX TYPE",
		Short: "List the vertices that are in one edge list but not in another",
		Long: "List the vertices that are in the first edge list but not in the second, newest first.\n" +
			"For example, find the users you follow who do not follow you back.\n\n" + edgeListHelp,
		Example: `  liana query difference user:42 follow user:42 follow:in
  liana query difference user:42 follow user:42 follow:in --count-only`,
		Args: cobra.ExactArgs(4),
		RunE: func(cmd *cobra.Command, args []string) error {
			return flags.combine(cmd.Context(), env, lianav1.SetOp_DIFFERENCE, args)
		},
	}
	flags.register(cmd, "page size, up to 10000 (default 100)", true)
	flags.registerCount(cmd)
	return cmd
}

func newUnionCommand(env *cli.Env) *cobra.Command {
	flags := new(setFlags)
	cmd := &cobra.Command{
		Use:     "union VERTEX TYPE VERTEX TYPE",
		Short:   "List the vertices that are in either of two edge lists",
		Long:    "List the vertices that are in either of two edge lists, ordered by ID.\n\n" + edgeListHelp,
		Example: "  liana query union user:42 follow user:42 follow:in",
		Args:    cobra.ExactArgs(4),
		RunE: func(cmd *cobra.Command, args []string) error {
			return flags.combine(cmd.Context(), env, lianav1.SetOp_UNION, args)
		},
	}
	flags.register(cmd, "page size, up to 10000 (default 100)", false)
	return cmd
}

// parseList parses the arguments VERTEX TYPE[:in|:out].
func (f *setFlags) parseList(vertex, kind string) (*lianav1.EdgeList, error) {
	v, err := cli.ParseVertex("VERTEX", vertex)
	if err != nil {
		return nil, err
	}

	edgeType, dir, rest := cutDirection(kind)
	if edgeType == "" || len(rest) > 0 {
		return nil, cli.Usagef("TYPE: want TYPE or TYPE:in, such as like:in, got %q", kind)
	}
	dir = cmp.Or(dir, lianav1.Direction_OUT)
	return &lianav1.EdgeList{Vertex: v, Type: edgeType, Direction: dir, NeighborType: f.neighborType}, nil
}

// parseLists parses the arguments VERTEX TYPE VERTEX [VERTEX...] TYPE, and the flags that apply to
// them. List b belongs to the first vertex after list a.
func (f *setFlags) parseLists(args []string) (a, b *lianav1.EdgeList, err error) {
	if a, err = f.parseList(args[0], args[1]); err != nil {
		return nil, nil, err
	}
	if b, err = f.parseList(args[2], args[len(args)-1]); err != nil {
		return nil, nil, err
	}

	b.Window, err = f.window.Window(time.Now())
	return a, b, err
}

// combine prints one page of a set operation, or the number of all of its members.
func (f *setFlags) combine(ctx context.Context, env *cli.Env, op lianav1.SetOp, args []string) error {
	a, b, err := f.parseLists(args)
	if err != nil {
		return err
	}

	page, err := completePage(ctx, env.Graph(), &lianav1.CombineListsRequest{
		Op:          op,
		A:           a,
		B:           b,
		PageSize:    f.limit,
		PageToken:   f.pageToken,
		MaxEdges:    f.maxEdges,
		CountOnly:   f.count,
		Consistency: f.consistency,
	})
	if err != nil {
		return err
	}
	if f.count {
		return printSetCount(env, page)
	}

	err = env.Out.Message(page, func(w io.Writer) {
		fmt.Fprintln(w, "VERTEX\tTIME A\tTIME B")
		for _, m := range page.GetMembers() {
			fmt.Fprintf(w, "%s\n", formatMemberRow(m))
		}
	})
	if err == nil && isCutShort(page, f.limit) {
		return incompleteSetError(page)
	}
	if next := page.GetNextPageToken(); err == nil && next != "" && !env.Out.JSON {
		fmt.Fprintf(env.Stderr, "more results may be available; continue with --page-token %s\n", next)
	}
	return err
}

func printSetCount(env *cli.Env, page *lianav1.CombineListsResponse) error {
	err := env.Out.Message(page, func(w io.Writer) { fmt.Fprintln(w, page.GetCount()) })
	if err == nil && page.GetLimitReached() {
		return incompleteSetError(page)
	}
	return err
}

func incompleteSetError(page *lianav1.CombineListsResponse) error {
	return &cli.ExitError{Code: cli.ExitPartial, Err: fmt.Errorf("the answer is incomplete, because it has reached "+
		"--max-edges; omit that flag, or get the rest with --page-token %s", page.GetNextPageToken())}
}

// defaultSetPageSize is the server's default for the size of a page.
const defaultSetPageSize = 100

// isCutShort reports whether a page has ended at the limit of scanned edges, before it was full.
func isCutShort(page *lianav1.CombineListsResponse, pageSize int32) bool {
	return page.GetNextPageToken() != "" && len(page.GetMembers()) < int(cmp.Or(pageSize, defaultSetPageSize))
}

// completePage follows the page tokens until it has a full page or the whole count. If the request limits the edges to
// scan, it makes only one call.
func completePage(
	ctx context.Context, client lianav1.GraphClient, req *lianav1.CombineListsRequest,
) (*lianav1.CombineListsResponse, error) {
	pageSize := cmp.Or(req.PageSize, defaultSetPageSize)
	page, err := client.CombineLists(ctx, req)
	if err != nil {
		return nil, err
	}

	for req.MaxEdges == 0 && isCutShort(page, pageSize) { // A count has no members, so it is never full.
		req.PageToken = page.GetNextPageToken()
		req.PageSize = pageSize - int32(len(page.GetMembers()))
		next, err := client.CombineLists(ctx, req)
		if err != nil {
			return nil, err
		}

		next.Members = append(page.Members, next.Members...)
		next.Count += page.Count
		page = next
	}
	return page, nil
}

func formatMemberRow(m *lianav1.SetMember) string {
	at := func(micros *int64) string {
		if micros == nil {
			return "-"
		}
		return cli.FormatTime(*micros)
	}
	return m.GetType() + ":" + cli.Escape(m.GetId()) + "\t" + at(m.ATime) + "\t" + at(m.BTime)
}

func intersectMany(ctx context.Context, env *cli.Env, flags *setFlags, args []string) error {
	if flags.pageToken != "" {
		return cli.Usagef("--page-token cannot be used with more than two lists")
	}

	a, b, err := flags.parseLists(args)
	if err != nil {
		return err
	}
	vertices, err := parseVertices("VERTEX", args[2:len(args)-1])
	if err != nil {
		return err
	}

	resp, err := env.Graph().IntersectMany(ctx, &lianav1.IntersectManyRequest{
		A:             a,
		Vertices:      lianav1.NewVertexBatch(vertices...),
		Type:          b.Type,
		Direction:     b.Direction,
		Window:        b.Window,
		Limit:         flags.limit,
		MaxEdges:      flags.maxEdges,
		IncludeCounts: flags.count,
		Consistency:   flags.consistency,
	})
	if err != nil {
		return err
	}
	if err := checkResults(len(resp.GetResults()), len(vertices)); err != nil {
		return err
	}
	if flags.count {
		return printIntersectionCounts(env, vertices, resp)
	}

	return env.Out.Message(resp, func(w io.Writer) {
		fmt.Fprintln(w, "LIST\tVERTEX\tTIME A\tTIME B")
		for i, r := range resp.GetResults() {
			for _, m := range r.GetMembers() {
				fmt.Fprintf(w, "%s\t%s\n", cli.FormatVertex(vertices[i]), formatMemberRow(m))
			}
			if r.GetMore() {
				fmt.Fprintf(w, "%s\tmore\t\t\n", cli.FormatVertex(vertices[i]))
			}
		}
	})
}

// printIntersectionCounts prints the size of the intersection for each vertex.
func printIntersectionCounts(env *cli.Env, vertices []*lianav1.Vertex, resp *lianav1.IntersectManyResponse) error {
	err := env.Out.Message(resp, func(w io.Writer) {
		fmt.Fprintln(w, "LIST\tCOUNT")
		for i, r := range resp.GetResults() {
			bound := ""
			if r.GetLimitReached() {
				bound = "at least "
			}
			fmt.Fprintf(w, "%s\t%s%d\n", cli.FormatVertex(vertices[i]), bound, r.GetCount())
		}
	})

	if err == nil && slices.ContainsFunc(resp.GetResults(), (*lianav1.IntersectManyResult).GetLimitReached) {
		return &cli.ExitError{Code: cli.ExitPartial, Err: errors.New("some counts are incomplete, because they have " +
			"reached the limit of scanned edges; raise --max-edges, or give fewer vertices")}
	}
	return err
}
