package console

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// explorePage is a vertex, and one of its lists.
type explorePage struct {
	Asked   string // as it was typed
	Example string // a vertex of the first type
	Vertex  *pb.Vertex
	Job     *pb.VertexJob
	Metrics []*pb.Counter
	Windows []string
	Lists   []listRow
	Open    *openList
}

// listRow is a list of the vertex, with its length in all and in each window.
type listRow struct {
	Type      string
	Direction pb.Direction
	Counts    []uint64
	Link      string
	Open      bool
}

// openList is a page of a list, and how the list lies in storage.
type openList struct {
	Type        string
	Direction   pb.Direction
	Shape       *pb.GetListShapeResponse
	Edges       []edgeRow
	Orders      []choice
	First, Next string // links; empty: there is none
}

type edgeRow struct {
	Peer       *pb.Vertex
	Link       string
	Time       int64
	Properties map[string]string
}

// choice is a link to the same list in another way.
type choice struct {
	Name, Link string
	Chosen     bool
}

// windows are the times, up to now, in which edges are counted.
var windows = []struct {
	name string
	long time.Duration
}{{"24 h", 24 * time.Hour}, {"7 days", 7 * 24 * time.Hour}, {"30 days", 30 * 24 * time.Hour}}

const edgesPerPage = 50

func (c *Console) loadExplore(ctx context.Context, r *http.Request) (any, error) {
	q := r.URL.Query()
	p := explorePage{Asked: strings.TrimSpace(q.Get("vertex"))}
	answer, err := c.admin.GetSchema(ctx, &pb.GetSchemaRequest{})
	if err != nil {
		return p, err
	}
	schema, err := graph.ParseSchema([]byte(answer.GetYaml()))
	if err != nil {
		return p, err
	}
	p.Example = schema.VertexTypes()[0].Name + ":42"
	if p.Asked == "" {
		return p, nil
	}
	if p.Vertex, err = parseVertex(p.Asked); err != nil {
		return p, err
	}
	p.addLists(schema, q)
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
	g.Go(func() error { return c.countLists(ctx, &p) })
	if i := p.opened(); i >= 0 {
		g.Go(func() (err error) {
			p.Open, err = c.openList(ctx, p.Vertex, &p.Lists[i], q)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		p.Vertex = nil // half an answer is none
		return p, err
	}
	return p, nil
}

func parseVertex(text string) (*pb.Vertex, error) {
	kind, number, _ := strings.Cut(text, ":")
	id, err := strconv.ParseUint(number, 10, 64)
	if kind == "" || err != nil {
		return nil, status.Error(codes.InvalidArgument, "a vertex is written type:id, such as note:7")
	}
	return &pb.Vertex{Type: kind, Id: id}, nil
}

// addLists adds the lists that a vertex of this type can have.
func (p *explorePage) addLists(schema *graph.Schema, q url.Values) {
	add := func(def *graph.EdgeTypeDef, d pb.Direction) {
		l := listRow{Type: def.Name, Direction: d}
		name := def.Name + ":" + directionText(d)
		l.Link, l.Open = exploreLink(p.Vertex, "list", name), q.Get("list") == name
		p.Lists = append(p.Lists, l)
	}
	kind, _ := schema.VertexType(p.Vertex.GetType())
	for _, def := range schema.EdgeTypes() {
		if def.From == kind {
			add(def, pb.Direction_OUT)
		}
		if def.To == kind && !def.Symmetric {
			add(def, pb.Direction_IN)
		}
	}
}

func (p *explorePage) opened() int {
	for i := range p.Lists {
		if p.Lists[i].Open {
			return i
		}
	}
	return -1
}

// exploreLink leads to a vertex; more are pairs of names and values.
func exploreLink(v *pb.Vertex, more ...string) string {
	q := url.Values{"vertex": {vertexText(v)}}
	for i := 0; i+1 < len(more); i += 2 {
		if more[i+1] != "" {
			q.Set(more[i], more[i+1])
		}
	}
	return "/console/explore?" + q.Encode()
}

// countLists fills the counts of all lists: in all, and in each window.
func (c *Console) countLists(ctx context.Context, p *explorePage) error {
	if len(p.Lists) == 0 {
		return nil
	}
	req := &pb.CountEdgesBatchRequest{Vertices: []*pb.Vertex{p.Vertex}}
	for _, l := range p.Lists {
		req.Lists = append(req.Lists, &pb.ListKind{Type: l.Type, Direction: l.Direction})
	}
	add := func() error {
		got, err := c.graph.CountEdgesBatch(ctx, req)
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
	now := time.Now()
	for _, w := range windows {
		p.Windows = append(p.Windows, w.name)
		from := now.Add(-w.long).UnixMicro()
		req.Window = &pb.Window{Since: &from}
		if err := add(); err != nil {
			return err
		}
	}
	return nil
}

// orders are those in which a list can be read, by their names in links.
var orders = []struct {
	name, text string
	order      pb.Order
}{{"", "newest", pb.Order_NEWEST_FIRST}, {"oldest", "oldest", pb.Order_OLDEST_FIRST}, {"id", "by id", pb.Order_ID_ASCENDING}}

func (c *Console) openList(ctx context.Context, v *pb.Vertex, l *listRow, q url.Values) (*openList, error) {
	out := &openList{Type: l.Type, Direction: l.Direction}
	name := l.Type + ":" + directionText(l.Direction)
	req := &pb.ListEdgesRequest{Vertex: v, Type: l.Type, Direction: l.Direction, PageSize: edgesPerPage, PageToken: q.Get("page")}
	for _, o := range orders {
		chosen := q.Get("order") == o.name
		if chosen {
			req.Order = o.order
		}
		out.Orders = append(out.Orders, choice{o.text, exploreLink(v, "list", name, "order", o.name), chosen})
	}
	var err error
	if out.Shape, err = c.activity.GetListShape(ctx, &pb.GetListShapeRequest{Vertex: v, Type: l.Type, Direction: l.Direction}); err != nil {
		return nil, err
	}
	page, err := c.graph.ListEdges(ctx, req)
	if err != nil {
		return nil, err
	}
	for _, e := range page.GetEdges() {
		peer := e.GetDst()
		if l.Direction == pb.Direction_IN {
			peer = e.GetSrc()
		}
		out.Edges = append(out.Edges, edgeRow{peer, exploreLink(peer), e.GetTime(), e.GetProperties()})
	}
	if req.GetPageToken() != "" {
		out.First = exploreLink(v, "list", name, "order", q.Get("order"))
	}
	if next := page.GetNextPageToken(); next != "" {
		out.Next = exploreLink(v, "list", name, "order", q.Get("order"), "page", next)
	}
	return out, nil
}
