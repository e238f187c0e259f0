package client_test

import (
	"context"
	"net"
	"testing"

	"google.golang.org/grpc"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// fixedPage returns the same response to every GetVertices call.
type fixedPage struct {
	pb.UnimplementedGraphServer
	resp *pb.GetVerticesResponse
}

func (s fixedPage) GetVertices(context.Context, *pb.GetVerticesRequest) (*pb.GetVerticesResponse, error) {
	return s.resp, nil
}

// readPage reads three vertices from a server that returns the given columns.
func readPage(t *testing.T, q client.VertexQuery, columns ...*pb.ViewerEdgeColumn) ([]client.VertexData, error) {
	srv, listener := grpc.NewServer(), must(net.Listen("tcp", "127.0.0.1:0"))
	pb.RegisterGraphServer(srv, fixedPage{resp: &pb.GetVerticesResponse{ViewerEdges: columns}})
	go func() { _ = srv.Serve(listener) }()
	defer srv.Stop()

	c := must(client.New(client.Config{Addrs: []string{listener.Addr().String()}}))
	defer c.Close()

	notes := []client.Vertex{client.V("note", "1"), client.V("note", "2"), client.V("note", "3")}
	return c.GetVertices(t.Context(), notes, q)
}

func TestViewerEdgesOfAPage(t *testing.T) {
	has := func(d client.VertexData) bool { return d.ViewerHas(0) }
	labels := func(d client.VertexData) []string { return d.ViewerEdge(0).Labels }
	exists := []bool{true, false, true}
	details := []*pb.EdgeDetails{{Labels: []string{"a"}}, {Labels: []string{"b"}}}

	q := client.VertexQuery{Viewer: client.V("user", "1"), ViewerEdges: []string{"like"}}
	page := must(readPage(t, q, &pb.ViewerEdgeColumn{Exists: exists}))
	want(t, "[true false true] [[] [] []]", convert(page, has), convert(page, labels))

	q.IncludeDetails = true
	page = must(readPage(t, q, &pb.ViewerEdgeColumn{Exists: exists, Details: details}))
	want(t, "[true false true] [[a] [] [b]]", convert(page, has), convert(page, labels))

	for name, columns := range map[string][]*pb.ViewerEdgeColumn{
		"column":  nil,
		"row":     {{Exists: exists[:2], Details: details[:1]}},
		"details": {{Exists: exists, Details: details[:1]}},
	} {
		if page, err := readPage(t, q, columns...); err == nil || page != nil {
			t.Errorf("GetVertices with missing %s = %v, %v, want an error", name, page, err)
		}
	}

	q.Viewer = client.Vertex{}
	page = must(readPage(t, q))
	want(t, "[false false false] [[] [] []]", convert(page, has), convert(page, labels))
}
