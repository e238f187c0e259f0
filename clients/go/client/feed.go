package client

import (
	"context"
	"slices"

	"google.golang.org/grpc"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// FeedColumns selects the data that [Client.ReadFeed] returns for each vertex. See [VertexQuery] for the fields.
type FeedColumns struct {
	Counts      []ListKind
	Metrics     []string
	ViewerEdges []string
}

// A FeedQuery is a prepared query for vertices of one type with integer IDs. It is safe for concurrent use, so
// prepare it once, when the application starts.
type FeedQuery struct {
	vertexTypes []string
	counts      []*pb.ListKind
	metrics     []string
	viewerEdges []string
}

// PrepareFeed returns a query for vertices of the given type. It does not contact the server, so an unknown name
// is reported by [Client.ReadFeed]. The names of viewer edges are checked only in a call that has a viewer.
func PrepareFeed(vertexType string, columns FeedColumns) *FeedQuery {
	return &FeedQuery{
		vertexTypes: []string{vertexType},
		counts:      convert(columns.Counts, ListKind.proto),
		metrics:     slices.Clone(columns.Metrics),
		viewerEdges: slices.Clone(columns.ViewerEdges),
	}
}

// A FeedPage receives the result of [Client.ReadFeed]. Each of its fields has one column for each element of the
// FeedColumns field of the same name, and each column has one value for each requested ID. For example,
// Counts[0][i] is the first count of vertex i.
//
// The zero value is ready to use. Reusing a FeedPage saves allocations, but overwrites its columns. It must not be
// copied, or used by two calls at once.
type FeedPage struct {
	Counts      [][]int64
	Metrics     [][]int64
	ViewerEdges [][]bool

	request  pb.GetVerticesRequest
	vertices pb.VertexBatch
	viewer   pb.Vertex
	response feedResponse
}

// ReadFeed is like [Client.GetVertices] for up to 1,000 IDs, but stores the result by column in page. It needs
// less CPU time, because it neither formats the IDs nor builds a value for each vertex. The zero viewer is an
// anonymous visitor, who has no edges. After an error, page has no columns.
func (c *Client) ReadFeed(ctx context.Context, q *FeedQuery, viewer Vertex, ids []uint64, page *FeedPage) error {
	page.Counts = page.Counts[:0]
	page.Metrics = page.Metrics[:0]
	page.ViewerEdges = page.ViewerEdges[:0]

	// The generated stub would allocate a new response. Invoke decodes it into the memory of the page instead.
	req := page.buildRequest(q, viewer, ids)
	call := func(ctx context.Context, req *pb.GetVerticesRequest, _ ...grpc.CallOption) (*feedResponse, error) {
		return &page.response, c.conn.Invoke(ctx, pb.Graph_GetVertices_FullMethodName, req, &page.response)
	}
	resp, err := read(ctx, c, call, req, &req.Consistency)
	if err != nil {
		return err
	}
	if !resp.Answers(req) {
		return errMalformed
	}

	for _, column := range resp.Counts {
		page.Counts = append(page.Counts, column.Values)
	}
	for _, column := range resp.Metrics {
		page.Metrics = append(page.Metrics, column.Values)
	}
	for _, column := range resp.ViewerEdges {
		page.ViewerEdges = append(page.ViewerEdges, column.Exists)
	}

	// The request of an anonymous visitor has no viewer edges, but the caller still indexes their columns.
	for len(page.ViewerEdges) < len(q.viewerEdges) {
		page.ViewerEdges = append(page.ViewerEdges, make([]bool, len(ids)))
	}
	return nil
}

// buildRequest returns a request that uses the memory of p.
func (p *FeedPage) buildRequest(q *FeedQuery, viewer Vertex, ids []uint64) *pb.GetVerticesRequest {
	p.vertices = pb.VertexBatch{Types: q.vertexTypes, PackedIds: ids}
	p.request = pb.GetVerticesRequest{
		Vertices: &p.vertices,
		Counts:   q.counts,
		Metrics:  q.metrics,
	}

	if viewer != (Vertex{}) {
		p.viewer = pb.Vertex{Type: viewer.Type, Id: viewer.ID}
		p.request.Viewer = &p.viewer
		p.request.ViewerEdges = q.viewerEdges
	}
	return &p.request
}
