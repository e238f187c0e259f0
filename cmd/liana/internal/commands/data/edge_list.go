package data

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	defaultListLimit = 100
	// maxPageSize is the API's limit on edges per page.
	maxPageSize = 10_000
)

type listFlags struct {
	readFlags
	via                               viaFlags
	in, oldest, byID, descending, all bool
	includeHidden                     bool
	limit                             int64
	skip                              uint64
	window                            cli.WindowFlags
	pageToken, neighborType, label    string
}

func (f *listFlags) register(cmd *cobra.Command) {
	f.readFlags.register(cmd)
	addDirectionFlag(cmd, &f.in)
	addNeighborTypeFlag(cmd, &f.neighborType)
	addLabelFilterFlag(cmd, &f.label)
	addWindowFlags(cmd, &f.window)

	cmd.Flags().BoolVar(&f.oldest, "oldest", false, "oldest first (default: newest first)")
	cmd.Flags().BoolVar(&f.byID, "by-id", false,
		"sort by the ID of the vertex at the other end of each edge instead of by time")
	cmd.Flags().BoolVar(&f.descending, "descending", false, "with --by-id, list the largest ID first")
	cmd.Flags().Int64Var(&f.limit, "limit", defaultListLimit, "maximum number of edges to list")
	cmd.Flags().BoolVar(&f.all, "all", false, "list all edges")
	cmd.Flags().Uint64Var(&f.skip, "skip", 0, "number of edges to skip")
	cmd.Flags().StringVar(&f.pageToken, "page-token", "", "continue from the next_page_token of an earlier page")
	cmd.Flags().BoolVar(&f.includeHidden, "include-hidden", false, "also list the edges of hidden vertices")

	cmd.MarkFlagsMutuallyExclusive("limit", "all")
	cmd.MarkFlagsMutuallyExclusive("label", "include-hidden")
	cmd.MarkFlagsMutuallyExclusive("skip", "page-token")
	cmd.MarkFlagsMutuallyExclusive("oldest", "by-id")
	cmd.MarkFlagsMutuallyExclusive("since", "by-id")
	cmd.MarkFlagsMutuallyExclusive("until", "by-id")

	f.via.register(cmd)
}

// request builds the request for the first page.
func (f *listFlags) request(args []string) (*lianav1.ListEdgesRequest, error) {
	vertex, err := cli.ParseVertex("VERTEX", args[0])
	if err != nil {
		return nil, err
	}
	if f.limit < 1 {
		return nil, cli.Usagef("--limit: want 1 or more, got %d", f.limit)
	}
	if f.descending && !f.byID {
		return nil, cli.Usagef("--descending requires --by-id; to reverse the time order, use --oldest")
	}

	request := &lianav1.ListEdgesRequest{
		Vertex:        vertex,
		Type:          args[1],
		Direction:     direction(f.in),
		Order:         f.order(),
		Skip:          f.skip,
		PageToken:     f.pageToken,
		NeighborType:  f.neighborType,
		Label:         f.label,
		IncludeHidden: f.includeHidden,
		Consistency:   f.consistency,
	}
	if request.Via, err = f.via.parse(args[2:]); err != nil {
		return nil, err
	}
	request.Window, err = f.window.Window(time.Now())
	return request, err
}

func (f *listFlags) order() lianav1.Order {
	switch {
	case f.byID && f.descending:
		return lianav1.Order_ID_DESCENDING
	case f.byID:
		return lianav1.Order_ID_ASCENDING
	case f.oldest:
		return lianav1.Order_OLDEST_FIRST
	default:
		return lianav1.Order_NEWEST_FIRST
	}
}

func newEdgeListCommand(env *cli.Env) *cobra.Command {
	flags := new(listFlags)
	cmd := &cobra.Command{
		Use:   "list VERTEX TYPE [TYPE...]",
		Short: "List the edges of a vertex, newest first",
		Long: `List the edges of a vertex, newest first.

With --via, list the edges of the vertex's neighbors instead, merged by time. You can then give up
to four edge types.`,
		Example: `  liana edge list note:7 like --in --limit 10
  liana edge list user:42 like --oldest --since -30d
  liana edge list user:42 like --neighbor-type comment
  liana edge list user:1 bookmark --label travel
  liana edge list user:42 published --include-hidden
  liana edge list user:42 published --via follow
  liana edge list user:42 like favorite --in --via published --via-limit 100
  liana edge list note:7 like --in --all -o json`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			request, err := flags.request(args)
			if err != nil {
				return err
			}

			limit := flags.limit
			if flags.all {
				limit = -1
			}
			return listEdges(cmd.Context(), env, request, limit)
		},
	}

	flags.register(cmd)
	return cmd
}

// listEdges prints up to limit edges, or all of them if limit is -1. The server caps the bytes per
// page, so even a few edges can take several requests.
func listEdges(ctx context.Context, env *cli.Env, request *lianav1.ListEdgesRequest, limit int64) error {
	pages := &edgePagePrinter{Printer: env.Out}
	for {
		request.PageSize = maxPageSize
		if left := limit - int64(pages.printed); limit >= 0 && left < maxPageSize {
			request.PageSize = int32(left)
		}

		resp, err := cli.ListEdges(ctx, env.Graph(), request)
		if err != nil {
			return err
		}
		if err := pages.page(resp.GetEdges()); err != nil {
			return err
		}

		if resp.GetViaLimitReached() && !pages.viaLimitReached {
			pages.viaLimitReached = true
			fmt.Fprintln(env.Stderr, "only the neighbors with the newest edges were used; see --via-limit")
		}

		next := resp.GetNextPageToken()
		if next == "" || int64(pages.printed) == limit {
			if next != "" && !env.Out.JSON {
				fmt.Fprintf(env.Stderr, "more edges are available; continue with --page-token %s\n", next)
			}
			return pages.end(next, resp.GetToken())
		}

		request.PageToken = next
		request.Skip = 0
	}
}

// edgePagePrinter prints pages of edges as they arrive, so its memory use is bounded. The output is
// a single table or, in JSON mode, a single ListEdgesResponse.
type edgePagePrinter struct {
	cli.Printer
	encoder         cli.JSONEncoder
	table           edgeTable
	printed         int
	viaLimitReached bool // on any page
}

func (p *edgePagePrinter) page(edges []*lianav1.Edge) error {
	if !p.JSON {
		return p.Table(func(w io.Writer) {
			p.table.print(w, edges...)
			p.printed += len(edges)
		})
	}

	var text bytes.Buffer
	for _, e := range edges {
		if p.printed == 0 {
			text.WriteString("{\"edges\":[\n")
		} else {
			text.WriteString(",\n")
		}
		edge, err := p.encoder.Marshal(e)
		if err != nil {
			return err
		}
		text.Write(edge)
		p.printed++
	}

	if _, err := p.W.Write(text.Bytes()); err != nil {
		return fmt.Errorf("writing output: %w", err)
	}
	return nil
}

// end completes the JSON document.
func (p *edgePagePrinter) end(nextPageToken, token string) error {
	if !p.JSON {
		return nil
	}
	head := "\n]"
	if p.printed == 0 {
		head = "{\"edges\":[]"
	}

	fields := map[string]any{"next_page_token": nextPageToken, "token": token, "via_limit_reached": p.viaLimitReached}

	// Marshaling these values cannot fail. tail[1:] drops the opening brace, so that the fields become
	// part of the enclosing JSON object.
	tail, _ := json.Marshal(fields)
	if _, err := fmt.Fprintf(p.W, "%s,%s\n", head, tail[1:]); err != nil {
		return fmt.Errorf("writing output: %w", err)
	}
	return nil
}

// edgeTable prints edges as the rows of a table.
type edgeTable struct {
	columns detailColumns
	header  string // the last header that was printed
}

// print prints a header first if there is none yet, or if the edges need more columns than it has.
func (t *edgeTable) print(w io.Writer, edges ...*lianav1.Edge) {
	for _, e := range edges {
		t.columns.include(e)
	}
	if header := t.columns.header(); header != t.header {
		t.header = header
		fmt.Fprintf(w, "SRC\tTYPE\tDST\t%s\n", header)
	}
	for _, e := range edges {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", cli.FormatVertex(e.GetSrc()), e.GetType(), cli.FormatVertex(e.GetDst()),
			t.columns.row(e))
	}
}

// edgeDetails provides the fields that are common to lianav1.Edge and lianav1.EdgeDetails.
type edgeDetails interface {
	GetTime() int64
	GetLabels() []string
	GetExpireAt() int64
	GetProperties() map[string]string
}

// detailColumns formats edgeDetails. It has columns for labels and expiry only if an edge needs them.
type detailColumns struct{ labels, expiry bool }

func (c *detailColumns) include(e edgeDetails) {
	c.labels = c.labels || len(e.GetLabels()) > 0
	c.expiry = c.expiry || e.GetExpireAt() != 0
}

func (c *detailColumns) header() string { return c.join("TIME", "LABELS", "EXPIRES", "PROPERTIES") }

func (c *detailColumns) row(e edgeDetails) string {
	expiry := "-"
	if e.GetExpireAt() != 0 {
		expiry = cli.FormatTime(e.GetExpireAt())
	}
	return c.join(cli.FormatTime(e.GetTime()), formatLabels(e.GetLabels()...), expiry,
		cli.FormatProperties(e.GetProperties()))
}

// join returns the cells of the columns that c has, separated by tabs.
func (c *detailColumns) join(edgeTime, labels, expiry, properties string) string {
	text := edgeTime
	if c.labels {
		text += "\t" + labels
	}
	if c.expiry {
		text += "\t" + expiry
	}
	return text + "\t" + properties
}
