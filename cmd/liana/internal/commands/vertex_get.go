package commands

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// vertexGetFlags holds the flags of "vertex get".
type vertexGetFlags struct {
	readFlags
	viewer               string
	counts, metrics, has []string
	details              bool
}

func newVertexGetCommand(env *cli.Env) *cobra.Command {
	f := new(vertexGetFlags)
	cmd := &cobra.Command{
		Use:   "get VERTEX [VERTEX...]",
		Short: "Read the edge counts and metrics of vertices, and check whether a user has edges to them",
		Long: "Read the edge counts and metrics of up to 1,000 vertices, and a viewer's edges to them, in one call.\n" +
			"A value that does not apply to the type of a vertex is zero. JSON output has one column per flag,\n" +
			"with one value per vertex.",
		Example: `  liana vertex get note:1 note:2 --viewer user:42 --count like:in --count favorite:in \
    --has like --metric views
  liana vertex get note:1 --viewer user:42 --has like --details -o json
  liana vertex get user:7 --count follow:in --count like:out:note`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := f.request(args)
			if err != nil {
				return err
			}
			resp, err := env.Graph().GetVertices(cmd.Context(), req)
			if err != nil {
				return err
			}
			if !resp.Answers(req) {
				return errors.New("the server's response lacks some of the requested values; check that the server " +
					"has the same version as this program")
			}
			return env.Out.Message(resp, func(w io.Writer) { f.print(w, req.GetVertices(), resp) })
		},
	}
	f.register(cmd)
	cmd.Flags().StringSliceVar(&f.counts, "count", nil,
		"edge `list` to count, such as like:in; the format is TYPE[:in|out[:NEIGHBOR_TYPE]] (repeatable)")
	cmd.Flags().StringSliceVar(&f.metrics, "metric", nil, "read the metric with this `name` (repeatable)")
	cmd.Flags().StringVar(&f.viewer, "viewer", "", "source `vertex` of the edges that --has looks for, such as user:42")
	cmd.Flags().StringSliceVar(&f.has, "has", nil,
		"check for an edge of this `type` from --viewer to each VERTEX (repeatable)")
	cmd.Flags().BoolVar(&f.details, "details", false,
		"also print the time and properties of the edges that --has finds")
	return cmd
}

func (f *vertexGetFlags) request(args []string) (req *lianav1.GetVerticesRequest, err error) {
	switch {
	case len(f.counts)+len(f.metrics)+len(f.has) == 0:
		return nil, cli.Usagef("select what to read with --count, --metric or --has, for example --count like:in")
	case len(f.has) > 0 && f.viewer == "":
		return nil, cli.Usagef("--has requires --viewer, for example --viewer user:42")
	case f.details && len(f.has) == 0:
		return nil, cli.Usagef("--details requires --has")
	}
	vertices, err := parseVertices("VERTEX", args)
	if err != nil {
		return nil, err
	}
	req = &lianav1.GetVerticesRequest{
		Vertices: lianav1.NewVertexBatch(vertices...), Metrics: f.metrics, ViewerEdges: f.has, EdgeDetails: f.details,
		Consistency: f.consistency,
	}
	for _, text := range f.counts {
		name, dir, rest := cutDirection(text)
		if dir == 0 && name != text {
			return nil, cli.Usagef("--count: want TYPE[:in|out[:NEIGHBOR_TYPE]], such as like:in, got %q", text)
		}
		req.Counts = append(req.Counts,
			&lianav1.ListKind{Type: name, Direction: dir, NeighborType: strings.Join(rest, ":")})
	}
	if f.viewer != "" {
		req.Viewer, err = cli.ParseVertex("--viewer", f.viewer)
	}
	return req, err
}

func (f *vertexGetFlags) print(w io.Writer, vertices *lianav1.VertexBatch, resp *lianav1.GetVerticesResponse) {
	header := slices.Concat([]string{"vertex"}, f.counts, f.metrics)
	for _, name := range f.has {
		header = append(header, "has "+name)
		if f.details {
			header = append(header, "time", "properties")
		}
	}
	fmt.Fprintln(w, strings.ToUpper(strings.Join(header, "\t")))
	values := slices.Concat(resp.Counts, resp.Metrics)
	for i := range vertices.Len() {
		fmt.Fprint(w, cli.FormatVertex(vertices.At(i)))
		for _, c := range values {
			fmt.Fprintf(w, "\t%d", c.Values[i])
		}
		for _, c := range resp.ViewerEdges {
			fmt.Fprintf(w, "\t%s", yesNo(c.Exists[i]))
			switch {
			case f.details && c.Exists[i]:
				e := c.Details[i]
				fmt.Fprintf(w, "\t%s\t%s", cli.FormatTime(e.Time), cli.FormatProperties(e.Properties))
			case f.details:
				fmt.Fprint(w, "\t-\t-")
			}
		}
		fmt.Fprintln(w)
	}
}
