package console

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// explorePage shows a ranking, an edge, a counter, a vertex and optionally one of its edge lists, or else the
// longest lists.
type explorePage struct {
	Schema  *graph.Schema // nil if it is unknown
	Subject string        // what the page shows, for its title
	Query   string        // the text in the search box for a vertex
	Detail  *vertexDetail
	Edge    edgeLookup
	Key     string // the text in the search box for a counter
	Counter *pb.Counter
	Ranking *rankingDetail
	Longest *longestLists
}

// vertexDetail holds the counts, metrics and charts of a vertex.
type vertexDetail struct {
	now      time.Time // the cluster time
	Vertex   *pb.Vertex
	Job      *pb.VertexJob
	Metrics  []*pb.Counter
	Windows  []string
	Lists    []listRow
	Selected *listDetail
	Charts   []barChart
	Pending  []string // the metrics whose periods are too new for a chart
}

// listRow summarizes one edge list. Counts holds the total number of edges, followed by the number
// in each of the recent time periods that windows defines.
type listRow struct {
	Name      string
	Type      string
	Direction pb.Direction
	Counts    []uint64
	Link      string
	Selected  bool
	hasLabels bool
}

// listDetail holds one page of an edge list and the list's storage layout.
type listDetail struct {
	Name      string
	Type      string
	Direction pb.Direction
	Shape     *toolsv1.GetListShapeResponse
	Edges     []edgeRow
	Orders    []option
	Order     string // the value of the query parameter
	// From and To are the positions of the first and the last edge of the page, counting from 1.
	From, To              uint64
	First, Previous, Next string // pagination links; empty if not applicable
	// Labels has a filter for all edges and one for each of the most used labels, if the type has labels.
	Labels      []option
	Label       string // the selected label, if any
	OtherLabels uint64 // sum of the counts of the labels that have no filter
	HasExpiry   bool   // an edge on this page expires
}

type edgeRow struct {
	*pb.Edge
	Neighbor *pb.Vertex
	Link     string
}

// option is one link in a set of alternatives, such as sort orders.
type option struct {
	Name, Link string
	Selected   bool
}

// windows are the recent periods for which edges are counted.
var windows = []struct {
	name   string
	length time.Duration
}{{"24 h", day}, {"7 days", 7 * day}, {"30 days", historyBars * day}}

const (
	edgesPerPage    = 50
	labelsPerList   = 20
	maxLongestLists = 100 // the limit of ListLongest
)

func (c *Console) loadExplore(ctx context.Context, r *http.Request) (any, error) {
	q := r.URL.Query()
	p := explorePage{
		Query: q.Get("vertex"),
		Edge:  edgeLookup{Src: q.Get("src"), Type: q.Get("type"), Dst: q.Get("dst")},
		Key:   q.Get("key"),
	}

	schema, now, err := c.loadSchema(ctx)
	if err != nil {
		return p, err
	}
	p.Schema = schema

	switch {
	case q.Get("ranking") != "":
		p.Subject = q.Get("ranking")
		p.Ranking, err = c.loadRanking(ctx, schema, p.Subject)
	case p.Edge.Type != "":
		p.Subject = p.Edge.Src + " " + p.Edge.Type + " " + p.Edge.Dst
		err = c.lookUpEdge(ctx, schema, &p.Edge)
	case p.Key != "":
		p.Subject = "counter " + quoteIfUnclear(p.Key)
		p.Counter, err = c.lookUpCounter(ctx, p.Key)
	case p.Query != "":
		if p.Detail, err = c.loadVertex(ctx, schema, now, q); err == nil {
			p.Subject = formatVertex(p.Detail.Vertex)
			if list := p.Detail.Selected; list != nil {
				p.Subject += " " + list.Name
			}
		}
	default:
		var longest *toolsv1.ListLongestResponse
		if longest, err = c.activity.ListLongest(ctx, &toolsv1.ListLongestRequest{Limit: maxLongestLists}); err == nil {
			p.Longest = newLongestLists(longest, schema, maxLongestLists)
		}
	}
	return p, err
}

func (c *Console) loadVertex(
	ctx context.Context, schema *graph.Schema, now time.Time, q url.Values,
) (_ *vertexDetail, err error) {
	p := &vertexDetail{now: now}
	if p.Vertex, err = parseVertex(schema, q.Get("vertex")); err != nil {
		return nil, err
	}
	kind, _ := schema.VertexType(p.Vertex.GetType()) // The server's error for an unknown type lists the valid ones.
	p.addLists(schema, kind, q)

	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		p.Job, err = c.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: p.Vertex})
		return err
	})
	g.Go(func() error {
		got, err := c.counters.Get(ctx, &pb.GetCounterRequest{Counter: &pb.CounterRef{Vertex: p.Vertex}})
		p.Metrics = got.GetCounters()
		return err
	})
	if i := slices.IndexFunc(p.Lists, func(l listRow) bool { return l.Selected }); i >= 0 {
		selected := p.Lists[i] // Copy the row before countLists starts to modify it.
		g.Go(func() (err error) {
			p.Selected, err = c.loadList(ctx, p.Vertex, &selected, q)
			return err
		})
	}

	var listCharts, metricCharts []barChart
	g.Go(func() (err error) {
		if err := c.countLists(ctx, p); err != nil {
			return err
		}
		listCharts, err = c.chartLists(ctx, p)
		return err
	})
	g.Go(func() (err error) {
		metricCharts, p.Pending, err = c.chartMetrics(ctx, p, schema.Metrics(kind))
		return err
	})

	if err := g.Wait(); err != nil {
		return nil, err
	}
	p.Charts = append(metricCharts, listCharts...)
	return p, nil
}

// loadSchema returns the schema and the cluster time.
func (c *Console) loadSchema(ctx context.Context) (*graph.Schema, time.Time, error) {
	resp, err := c.admin.GetSchema(ctx, &pb.GetSchemaRequest{})
	if err != nil {
		return nil, time.Time{}, err
	}
	schema, err := graph.ReadSchema([]byte(resp.GetYaml()))
	return schema, time.UnixMicro(resp.GetTime()), err
}

// parseVertex does not trim spaces, because they can be part of a string ID.
func parseVertex(schema *graph.Schema, text string) (*pb.Vertex, error) {
	kind, id, _ := strings.Cut(text, ":")
	if kind == "" || id == "" {
		return nil, status.Error(codes.InvalidArgument, "invalid vertex: use the form type:id, such as note:7")
	}

	// The server's error is meant for a programmer, and explains how to change the schema.
	if t, ok := schema.VertexType(kind); ok && !schema.StringIDs(t) {
		if _, err := strconv.ParseUint(id, 10, 64); err != nil {
			return nil, status.Errorf(codes.InvalidArgument,
				"invalid vertex: the ID of type %s must be a number from 0 to %d, but is %q",
				kind, uint64(graph.MaxID), id)
		}
	}
	return &pb.Vertex{Type: kind, Id: id}, nil
}

// addLists adds a row to p.Lists for each edge type and direction that the displayed vertex can have.
func (p *vertexDetail) addLists(schema *graph.Schema, kind graph.VertexType, q url.Values) {
	add := func(def *graph.EdgeTypeDef, d pb.Direction) {
		l := listRow{
			Name: listName(schema, def.Name, d), Type: def.Name, Direction: d, hasLabels: def.Labels != graph.NoLabels,
		}
		name := def.Name + ":" + formatDirection(d)
		l.Link, l.Selected = exploreLink(p.Vertex, "list", name), q.Get("list") == name
		p.Lists = append(p.Lists, l)
	}
	for _, def := range schema.EdgeTypes() {
		if def.From == kind && def == def.Variants()[0] {
			add(def, pb.Direction_OUT)
		}
		if def.To == kind && !def.Symmetric {
			add(def, pb.Direction_IN)
		}
	}
}

// exploreLink returns the URL of a vertex. The params alternate between names and values.
func exploreLink(v *pb.Vertex, params ...string) string {
	q := url.Values{"vertex": {v.GetType() + ":" + v.GetId()}}
	for i := 0; i+1 < len(params); i += 2 {
		if params[i+1] != "" {
			q.Set(params[i], params[i+1])
		}
	}
	return "/console/explore?" + q.Encode()
}

// countLists fills in the Counts of all lists.
func (c *Console) countLists(ctx context.Context, p *vertexDetail) error {
	if len(p.Lists) == 0 {
		return nil
	}

	req := &pb.BatchCountEdgesRequest{Vertices: pb.NewVertexBatch(p.Vertex)}
	for _, l := range p.Lists {
		req.Lists = append(req.Lists, &pb.ListKind{Type: l.Type, Direction: l.Direction})
	}

	add := func() error {
		got, err := c.graph.BatchCountEdges(ctx, req)
		if err != nil {
			return err
		}
		for i, n := range got.GetCounts() {
			p.Lists[i].Counts = append(p.Lists[i].Counts, n)
		}
		return nil
	}

	if err := add(); err != nil {
		return err
	}

	for _, w := range windows {
		p.Windows = append(p.Windows, w.name)
		from := p.now.Add(-w.length).UnixMicro()
		req.Window = &pb.Window{Since: &from}
		if err := add(); err != nil {
			return err
		}
	}

	return nil
}

// orders lists the sort orders with their query parameter values and labels.
var orders = []struct {
	name, text string
	order      pb.Order
}{
	{"", "newest", pb.Order_NEWEST_FIRST}, {"oldest", "oldest", pb.Order_OLDEST_FIRST},
	{"id", "by ID", pb.Order_ID_ASCENDING},
}

func (c *Console) loadList(ctx context.Context, v *pb.Vertex, l *listRow, q url.Values) (*listDetail, error) {
	out := &listDetail{Name: l.Name, Type: l.Type, Direction: l.Direction, Label: q.Get("label"), Order: q.Get("order")}
	link := func(order, label string, params ...string) string {
		return exploreLink(v, append(params, "list", q.Get("list"), "order", order, "label", label)...)
	}

	// With a page token, this number only labels the page. Tokens lead only forward, so the link back has none.
	skip, err := strconv.ParseUint(cmp.Or(q.Get("skip"), "0"), 10, 63)
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "skip must be a number of edges, but is %q", q.Get("skip"))
	}

	req := &pb.ListEdgesRequest{
		Vertex:    v,
		Type:      l.Type,
		Direction: l.Direction,
		PageSize:  edgesPerPage,
		PageToken: q.Get("page"),
		Label:     out.Label,
	}

	if req.GetPageToken() == "" {
		req.Skip = skip
	}

	for _, o := range orders {
		selected := out.Order == o.name
		if selected {
			req.Order = o.order
		}
		out.Orders = append(out.Orders, option{o.text, link(o.name, out.Label), selected})
	}

	if l.hasLabels {
		got, err := c.graph.CountEdges(ctx,
			&pb.CountEdgesRequest{Vertex: v, Type: l.Type, Direction: l.Direction, TopLabels: labelsPerList})
		if err != nil {
			return nil, err
		}

		for _, top := range append([]*pb.LabelCount{{Count: got.GetCount()}}, got.GetLabels().GetTop()...) {
			text := cmp.Or(quoteIfUnclear(top.Label), "all edges") + " (" + formatCount(top.Count) + ")"
			out.Labels = append(out.Labels, option{text, link(out.Order, top.Label), top.Label == out.Label})
		}
		out.OtherLabels = got.GetLabels().GetOther()
	}

	out.Shape, err = c.activity.GetListShape(ctx,
		&toolsv1.GetListShapeRequest{Vertex: v, Type: l.Type, Direction: l.Direction})
	if err != nil {
		return nil, err
	}

	page, err := c.graph.ListEdges(ctx, req)
	if err != nil {
		return nil, err
	}
	for _, e := range page.GetEdges() {
		neighbor := e.GetDst()
		if l.Direction == pb.Direction_IN {
			neighbor = e.GetSrc()
		}
		out.Edges = append(out.Edges, edgeRow{e, neighbor, exploreLink(neighbor)})
		out.HasExpiry = out.HasExpiry || e.GetExpireAt() != 0
	}

	out.From, out.To = skip+1, skip+uint64(len(out.Edges))
	if skip > 0 || req.GetPageToken() != "" {
		out.First = link(out.Order, out.Label)
	}
	if skip > 0 {
		out.Previous = link(out.Order, out.Label, "skip", strconv.FormatUint(skip-min(skip, edgesPerPage), 10))
	}
	if next := page.GetNextPageToken(); next != "" {
		out.Next = link(out.Order, out.Label, "page", next, "skip", strconv.FormatUint(out.To, 10))
	}

	return out, nil
}
