package data

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const selectValuesAdvice = "cannot read all values, so select some with --count or --metric"

// vertexGetFlags holds the flags of "vertex get".
type vertexGetFlags struct {
	readFlags
	viewer               string
	counts, metrics, has []string
	topLabels, newest    []string
	sums                 []string
	window               cli.WindowFlags
	limit                uint32
	details              bool
}

func newVertexGetCommand(env *cli.Env) *cobra.Command {
	f := new(vertexGetFlags)
	cmd := &cobra.Command{
		Use:   "get VERTEX [VERTEX...]",
		Short: "Read the edge counts and metrics of vertices, and check whether a user has edges to them",
		Long: `Read the edge counts and metrics of up to 1,000 vertices, and a viewer's edges to them, in one call.

By default, the command prints every count and metric that the schema defines for the vertices. A vertex
does not have to be created, so all values of an unused vertex are zero. A value that does not apply to
the type of a vertex is also zero.

docs/api.md describes the JSON output under "Read a feed page". Its columns are in the order of the
flags. Without such flags, the field "columns" names them.`,
		Example: `  liana vertex get note:7
  liana vertex get note:1 note:2 --viewer user:42 --count like:in --count favorite:in \
    --has like --metric views
  liana vertex get note:1 --viewer user:42 --has like --details -o json
  liana vertex get note:1 note:2 --metric views --sum views --since -7d
  liana vertex get user:7 --count follow:in --count like:out:note
  liana vertex get note:7 --top-labels reaction:in --viewer user:42 --has reaction --details
  liana vertex get note:7 --count like:in --newest like:in --limit 2
  liana vertex get note:7 --count vote:in=up --count vote:in=down`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			vertices, err := parseVertices("VERTEX", args)
			if err != nil {
				return err
			}
			if err := f.validate(); err != nil {
				return err
			}

			readsAll := len(f.counts)+len(f.metrics)+len(f.sums)+len(f.has)+len(f.topLabels)+len(f.newest) == 0
			if readsAll {
				if err := f.selectAll(cmd.Context(), env, vertices); err != nil {
					return err
				}
				if err := logInactiveVertices(cmd.Context(), env, vertices); err != nil {
					return err
				}
			}

			var dates metricDates
			if len(f.sums) > 0 {
				if dates, err = fetchMetricDates(cmd.Context(), env, vertices, f.sums); err != nil {
					return err
				}
			}
			req, err := f.request(vertices, dates)
			if err != nil {
				return err
			}

			resp, err := env.Graph().GetVertices(cmd.Context(), req)
			if readsAll && len(f.counts) > 0 && status.Code(err) == codes.InvalidArgument {
				return cli.Annotate(err, selectValuesAdvice) // A large schema can exceed the limits of a request.
			}
			if err != nil {
				return err
			}
			if !resp.Answers(req) {
				return errors.New("the server's response lacks some of the requested values; check that the server " +
					"has the same version as this program")
			}

			for i, c := range resp.MetricWindows {
				calendar := dates.calendarOf(f.sums[i])
				env.Logf("the sum of %s is from %s until %s", f.sums[i],
					cli.FormatTimeIn(c.GetRange().GetSince(), calendar),
					cli.FormatTimeIn(c.GetRange().GetUntil(), calendar))
			}
			if readsAll && env.Out.JSON {
				return f.printJSONWithNames(env, resp)
			}
			return env.Out.Message(resp, func(w io.Writer) { f.print(w, req.GetVertices(), resp) })
		},
	}

	f.register(cmd)
	cmd.Flags().StringSliceVar(&f.counts, "count", nil,
		"edge `list` to count, such as like:in; the format is TYPE[:in|out[:NEIGHBOR_TYPE]][=LABEL] (repeatable)")
	cmd.Flags().StringSliceVar(&f.topLabels, "top-labels", nil,
		"edge `list` whose most used labels to print, such as reaction:in (repeatable)")
	cmd.Flags().StringSliceVar(&f.newest, "newest", nil,
		"edge `list` whose newest neighbors to print, such as like:in (repeatable)")
	cmd.Flags().Uint32Var(&f.limit, "limit", 3, "number of labels (up to 100) or neighbors (up to 20) for each list")
	cmd.Flags().StringSliceVar(&f.metrics, "metric", nil, "read the metric with this `name` (repeatable)")
	cmd.Flags().StringSliceVar(&f.sums, "sum", nil,
		"add up the metric with this `name` between --since and --until (repeatable)")
	addPeriodFlags(cmd, &f.window)
	cmd.Flags().StringVar(&f.viewer, "viewer", "", "source `vertex` of the edges that --has looks for, such as user:42")
	cmd.Flags().StringSliceVar(&f.has, "has", nil,
		"check for an edge of this `type` from --viewer to each VERTEX (repeatable)")
	cmd.Flags().BoolVar(&f.details, "details", false,
		"also print the time, labels, expiry and properties of the edges that --has finds")
	return cmd
}

func (f *vertexGetFlags) validate() error {
	switch {
	case len(f.has) > 0 && f.viewer == "":
		return cli.Usagef("--has requires --viewer, for example --viewer user:42")
	case len(f.has) == 0 && f.viewer != "":
		return cli.Usagef("--viewer requires --has, for example --has like")
	case len(f.has) == 0 && f.details:
		return cli.Usagef("--details requires --has")
	case len(f.sums) == 0 && f.window != (cli.WindowFlags{}):
		return cli.Usagef("--since and --until require --sum, for example --sum views")
	}
	return nil
}

// selectAll selects every edge list and metric that one of the vertices can have.
func (f *vertexGetFlags) selectAll(ctx context.Context, env *cli.Env, vertices []*lianav1.Vertex) error {
	schema, err := env.FetchSchema(ctx)
	if status.Code(err) == codes.PermissionDenied { // The API key is restricted to some edge types.
		return cli.Annotate(err, selectValuesAdvice)
	}
	if err != nil {
		return err
	}

	add := func(names *[]string, name string) {
		if !slices.Contains(*names, name) {
			*names = append(*names, name)
		}
	}
	for _, v := range vertices {
		t, ok := schema.VertexType(v.GetType())
		if !ok {
			continue // The server rejects the request, and its error lists the valid types.
		}

		for _, def := range schema.EdgeTypes() {
			if def.From == t {
				add(&f.counts, def.Name)
			}
			if def.To == t && !def.Symmetric {
				add(&f.counts, cmp.Or(def.Inverse, def.Name+":in"))
			}
		}
		for _, def := range schema.Metrics(t) {
			add(&f.metrics, def.Name)
		}
	}
	return f.omitIncomplete(ctx, env, schema, vertices)
}

// omitIncomplete deselects and names the derived counters that are being computed, for which the server would refuse
// the whole request.
func (f *vertexGetFlags) omitIncomplete(
	ctx context.Context, env *cli.Env, schema *graph.Schema, vertices []*lianav1.Vertex,
) error {
	if len(schema.DerivedCounters()) == 0 {
		return nil
	}

	jobs, err := env.Graph().ListJobs(ctx, new(lianav1.ListJobsRequest))
	if err != nil {
		return err
	}

	for _, b := range jobs.GetBackfills() {
		hasCounter := func(v *lianav1.Vertex) bool { return v.GetType() == b.GetVertexType() }
		if i := slices.Index(f.metrics, b.GetMetric()); i >= 0 && slices.ContainsFunc(vertices, hasCounter) {
			f.metrics = slices.Delete(f.metrics, i, i+1)
			env.Logf("%s is omitted, because it is still being computed; see `liana jobs`", b.GetMetric())
		}
	}
	return nil
}

// logInactiveVertices names the vertices whose counts omit stored edges. Without this, a hidden
// vertex would look like one that has no edges.
func logInactiveVertices(ctx context.Context, env *cli.Env, vertices []*lianav1.Vertex) error {
	for _, v := range vertices {
		job, err := env.Graph().GetVertexJob(ctx, &lianav1.GetVertexJobRequest{Vertex: v})
		if err != nil {
			return err
		}

		name := cli.FormatVertex(v)
		switch {
		case job.GetState() == lianav1.VertexState_VERTEX_HIDDEN:
			env.Logf("%s is hidden, so its edges are not counted", name)
		case isJobRunning(job):
			env.Logf("a background job is changing the counts of %s; to see it, run: liana vertex status %s",
				name, cli.ShellVertex(v))
		}
	}
	return nil
}

func (f *vertexGetFlags) request(
	vertices []*lianav1.Vertex, dates metricDates,
) (req *lianav1.GetVerticesRequest, err error) {
	req = &lianav1.GetVerticesRequest{
		Vertices:       lianav1.NewVertexBatch(vertices...),
		Metrics:        f.metrics,
		ViewerEdges:    f.has,
		IncludeDetails: f.details,
		Consistency:    f.consistency,
	}

	window, err := dates.window(f.window, time.Now())
	if err != nil {
		return nil, err
	}
	for _, name := range f.sums {
		req.MetricWindows = append(req.MetricWindows, &lianav1.MetricWindow{Metric: name, Window: window})
	}

	if req.Counts, err = cli.ParseListKinds("--count", f.counts); err != nil {
		return nil, err
	}
	if req.TopLabels, err = f.parseListTops("--top-labels", f.topLabels); err != nil {
		return nil, err
	}
	if req.NewestNeighbors, err = f.parseListTops("--newest", f.newest); err != nil {
		return nil, err
	}
	if f.viewer != "" {
		req.Viewer, err = cli.ParseVertex("--viewer", f.viewer)
	}
	return req, err
}

func (f *vertexGetFlags) parseListTops(flag string, values []string) (tops []*lianav1.ListTop, _ error) {
	lists, err := cli.ParseListKinds(flag, values)
	for _, list := range lists {
		tops = append(tops, &lianav1.ListTop{List: list, Limit: f.limit})
	}
	return tops, err
}

// printJSONWithNames prints resp with the names of its columns, which the user has not chosen.
func (f *vertexGetFlags) printJSONWithNames(env *cli.Env, resp *lianav1.GetVerticesResponse) error {
	text, err := cli.MarshalJSON(resp)
	if err != nil {
		return err
	}
	var fields map[string]any
	if err := json.Unmarshal(text, &fields); err != nil {
		return err
	}

	// A nil slice would be printed as null.
	fields["columns"] = map[string][]string{
		"counts":  append([]string{}, f.counts...),
		"metrics": append([]string{}, f.metrics...),
	}
	return env.Out.Value(fields, nil)
}

func (f *vertexGetFlags) print(w io.Writer, vertices *lianav1.VertexBatch, resp *lianav1.GetVerticesResponse) {
	header := slices.Concat([]string{"vertex"}, f.counts, f.metrics)
	for _, name := range f.sums {
		header = append(header, "sum "+name)
	}
	for _, list := range f.topLabels {
		header = append(header, "labels "+list)
	}
	for _, list := range f.newest {
		header = append(header, "newest "+list)
	}

	details := make([]detailColumns, len(f.has))
	edges := make([][]*lianav1.EdgeDetails, len(f.has))
	for j, name := range f.has {
		header = append(header, "has "+name)
		edges[j] = resp.ViewerEdges[j].DetailsByRow()
		for _, e := range resp.ViewerEdges[j].Details {
			details[j].include(e)
		}
		if f.details {
			header = append(header, details[j].header())
		}
	}
	fmt.Fprintln(w, strings.ToUpper(strings.Join(header, "\t")))

	values := slices.Concat(resp.Counts, resp.Metrics)
	for i := range vertices.Len() {
		fmt.Fprint(w, cli.FormatVertex(vertices.At(i)))
		for _, c := range values {
			fmt.Fprintf(w, "\t%d", c.Values[i])
		}
		for _, c := range resp.MetricWindows {
			fmt.Fprintf(w, "\t%d", c.Values[i])
		}
		for _, c := range resp.TopLabels {
			fmt.Fprintf(w, "\t%s", cmp.Or(strings.Join(formatLabelCounts(c.At(i), "="), ","), "-"))
		}
		for _, c := range resp.NewestNeighbors {
			var names []string
			for _, v := range c.Values[i].Vertices {
				names = append(names, cli.FormatVertex(v))
			}
			fmt.Fprintf(w, "\t%s", cmp.Or(strings.Join(names, ","), "-"))
		}

		for j, c := range resp.ViewerEdges {
			fmt.Fprintf(w, "\t%s", cli.YesNo(c.Exists[i]))
			switch {
			case f.details && c.Exists[i]:
				fmt.Fprintf(w, "\t%s", details[j].row(edges[j][i]))
			case f.details:
				fmt.Fprintf(w, "\t%s", details[j].join("-", "-", "-", "-"))
			}
		}
		fmt.Fprintln(w)
	}
}
