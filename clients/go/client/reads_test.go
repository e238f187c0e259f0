package client_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// pageServer responds to GetVertices with the result of a function.
type pageServer struct {
	pb.UnimplementedGraphServer
	respond func(*pb.GetVerticesRequest) *pb.GetVerticesResponse
}

func (s pageServer) GetVertices(_ context.Context, req *pb.GetVerticesRequest) (*pb.GetVerticesResponse, error) {
	return s.respond(req), nil
}

func newPageClient(t *testing.T, respond func(*pb.GetVerticesRequest) *pb.GetVerticesResponse) *client.Client {
	srv, listener := grpc.NewServer(), must(net.Listen("tcp", "127.0.0.1:0"))
	pb.RegisterGraphServer(srv, pageServer{respond: respond})
	go func() { _ = srv.Serve(listener) }()
	t.Cleanup(srv.Stop)
	return newClient(t, client.Config{Addrs: []string{listener.Addr().String()}})
}

// samplePage answers any request. Row r of value column c is 10c+r. The viewer has edges to the even rows, and each
// but the first has the label "c/r". Row r has the first r of the labels "a" and "b".
func samplePage(req *pb.GetVerticesRequest) *pb.GetVerticesResponse {
	shape := req.DenseShape()
	var table pb.DenseTable
	table.Reset(shape)

	for column := range shape.ValueColumns() {
		for row := range shape.Rows {
			table.Values(column)[row] = int64(10*column + row)
		}
	}

	for column := range shape.ViewerEdges {
		for row := 0; row < shape.Rows; row += 2 {
			table.Edges(column).Set(row)
		}
		if shape.Details {
			_ = table.AddDetails(column, func(row int, buf []byte) (int64, []byte, error) {
				if row == 0 {
					return 1, buf, nil
				}
				details := &pb.EdgeDetails{Labels: []string{fmt.Sprint(column, "/", row)}}
				return int64(row), append(buf, must(proto.Marshal(details))...), nil
			})
		}
	}

	for column := range shape.TopLabels {
		labels := table.Labels(column)
		labels.AddName("b")
		labels.AddName("a")
		for row := range shape.Rows {
			for i := range min(row, 2) {
				labels.AddPair(1-i, uint64(9-i))
			}
			labels.EndRow(uint64(row))
		}
	}

	resp := &pb.GetVerticesResponse{Dense: table.Append(nil)}
	for range shape.Windows {
		resp.MetricWindows = append(resp.MetricWindows, &pb.WindowColumn{Range: &pb.PeriodRange{Step: 1e6}})
	}
	for range req.NewestNeighbors {
		newest := &pb.Neighbors{Vertices: []*pb.Vertex{{Type: "user", Id: "9"}}}
		column := &pb.NeighborsColumn{Values: slices.Repeat([]*pb.Neighbors{newest}, shape.Rows)}
		resp.NewestNeighbors = append(resp.NewestNeighbors, column)
	}
	return resp
}

var (
	threeNotes = []client.Vertex{client.V("note", "1"), client.V("note", "2"), client.V("note", "3")}
	fullQuery  = client.VertexQuery{
		Counts:          []client.ListKind{client.In("like"), client.In("favorite")},
		Metrics:         []string{"views"},
		MetricWindows:   []client.MetricWindow{{Metric: "views"}},
		Viewer:          client.V("user", "1"),
		ViewerEdges:     []string{"like", "reaction"},
		IncludeDetails:  true,
		TopLabels:       []client.ListTop{client.In("reaction").Top(2)},
		NewestNeighbors: []client.ListTop{client.In("like").Top(1)},
	}
)

// describeRow reads everything that fullQuery selects.
func describeRow(d client.VertexData) string {
	var labels []string
	for label, count := range d.TopLabels(0) {
		labels = append(labels, fmt.Sprint(label, count))
	}
	return fmt.Sprintln(d.Count(0), d.Count(1), d.Metric(0), d.MetricWindow(0).Value, d.MetricWindow(0).Range.Step,
		d.ViewerHas(0), d.ViewerEdge(0).Labels, d.ViewerEdge(1).Labels, d.ViewerEdge(1).Time.Nanosecond(),
		labels, d.OtherLabels(0), d.NewestNeighbors(0))
}

func TestColumnsOfAPage(t *testing.T) {
	c := newPageClient(t, samplePage)
	page := must(c.GetVertices(t.Context(), threeNotes, fullQuery))
	must(c.GetVertices(t.Context(), threeNotes[:1], client.VertexQuery{})) // A later call must not change the page.

	got := convert(page, describeRow)
	wantRows := []string{
		"0 10 20 30 1s true [] [] 1000 [] 0 [user:9]\n",
		"1 11 21 31 1s false [] [] 0 [a9] 1 [user:9]\n",
		"2 12 22 32 1s true [0/2] [1/2] 2000 [a9 b8] 2 [user:9]\n",
	}
	if !slices.Equal(got, wantRows) {
		t.Errorf("got the rows %q, want %q", got, wantRows)
	}
}

func TestViewerEdgesOfAPage(t *testing.T) {
	c := newPageClient(t, samplePage)
	has := func(d client.VertexData) bool { return d.ViewerHas(0) }
	labels := func(d client.VertexData) []string { return d.ViewerEdge(0).Labels }

	q := client.VertexQuery{Viewer: client.V("user", "1"), ViewerEdges: []string{"like"}}
	page := must(c.GetVertices(t.Context(), threeNotes, q))
	want(t, "[true false true] [[] [] []]", convert(page, has), convert(page, labels))

	q.IncludeDetails = true
	page = must(c.GetVertices(t.Context(), threeNotes, q))
	want(t, "[true false true] [[] [] [0/2]]", convert(page, has), convert(page, labels))

	q.Viewer = client.Vertex{}
	page = must(c.GetVertices(t.Context(), threeNotes, q))
	want(t, "[false false false] [[] [] []]", convert(page, has), convert(page, labels))
}

func TestIndexOutsideTheQueryPanics(t *testing.T) {
	d := must(newPageClient(t, samplePage).GetVertices(t.Context(), threeNotes, fullQuery))[0]
	for name, read := range map[string]func(){
		"Count":        func() { d.Count(2) },
		"Metric":       func() { d.Metric(-1) },
		"MetricWindow": func() { d.MetricWindow(-1) },
		"ViewerHas":    func() { d.ViewerHas(2) },
		"OtherLabels":  func() { d.OtherLabels(1) },
	} {
		t.Run(name, func(t *testing.T) {
			defer func() { want(t, "true", recover() != nil) }()
			read()
		})
	}
}

func TestPageRequestKeepsNothingOfAnEarlierOne(t *testing.T) {
	requests := make(chan *pb.GetVerticesRequest, 1)
	c := newPageClient(t, func(req *pb.GetVerticesRequest) *pb.GetVerticesResponse {
		requests <- req
		return samplePage(req)
	})

	for _, tc := range []struct {
		vertices []client.Vertex
		batch    *pb.VertexBatch
	}{
		{nil, &pb.VertexBatch{}},
		{threeNotes[:1], &pb.VertexBatch{Types: []string{"note"}, PackedIds: []uint64{1}}},
		{
			[]client.Vertex{client.V("tag", "1"), client.V("tag", "07")},
			&pb.VertexBatch{Types: []string{"tag"}, Ids: []string{"1", "07"}},
		},
		{
			[]client.Vertex{client.V("tag", "1"), client.V("note", "2")},
			&pb.VertexBatch{Types: []string{"tag", "note"}, Ids: []string{"1", "2"}},
		},
	} {
		must(c.Session("token").GetVertices(t.Context(), threeNotes, fullQuery))
		<-requests

		must(c.GetVertices(t.Context(), tc.vertices, client.VertexQuery{}))
		if got := <-requests; !proto.Equal(got, &pb.GetVerticesRequest{Vertices: tc.batch, Dense: true}) {
			t.Errorf("the request for %v is %v", tc.vertices, got)
		}
	}
}

func TestIncompletePageIsAnError(t *testing.T) {
	for message, damage := range map[string]func(*pb.GetVerticesResponse){
		"upgrade the servers": func(r *pb.GetVerticesResponse) { r.Dense = nil },
		"malformed":           func(r *pb.GetVerticesResponse) { r.Dense = r.Dense[:len(r.Dense)-1] },
		"details of an edge":  func(r *pb.GetVerticesResponse) { r.Dense[len(r.Dense)-1] = 0xff },
		"wrong number":        func(r *pb.GetVerticesResponse) { r.MetricWindows = nil },
		"number of results":   func(r *pb.GetVerticesResponse) { r.NewestNeighbors[0].Values = nil },
	} {
		c := newPageClient(t, func(req *pb.GetVerticesRequest) *pb.GetVerticesResponse {
			resp := samplePage(req)
			damage(resp)
			return resp
		})

		page, err := c.GetVertices(t.Context(), threeNotes, fullQuery)
		if page != nil || err == nil || !strings.Contains(err.Error(), message) {
			t.Errorf("GetVertices = %v, %v, want an error with %q", page, err, message)
		}
	}
}

// Whichever byte is damaged, a page is either rejected or can be read in full.
func TestDamagedPageCausesNoPanic(t *testing.T) {
	var position atomic.Int64
	var done atomic.Bool
	c := newPageClient(t, func(req *pb.GetVerticesRequest) *pb.GetVerticesResponse {
		resp := samplePage(req)
		i := int(position.Add(1) - 1)
		resp.Dense[i/2] ^= []byte{0x01, 0x80}[i%2]
		done.Store(i == 2*len(resp.Dense)-1)
		return resp
	})

	rejected := int64(0)
	for !done.Load() {
		page, err := c.GetVertices(t.Context(), threeNotes, fullQuery)
		if err != nil {
			rejected++
		}
		convert(page, describeRow)
	}
	if rejected == 0 || rejected == position.Load() {
		t.Errorf("%d of %d pages were rejected, want some", rejected, position.Load())
	}
}
