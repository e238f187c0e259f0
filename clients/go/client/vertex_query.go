package client

import (
	"context"
	"slices"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// ListTop selects the first few labels or neighbors of an edge list.
type ListTop struct {
	List  ListKind
	Limit int // required: 1 to 100 labels, or 1 to 20 neighbors
}

// Top selects the first n labels or neighbors of the list, for use in a VertexQuery.
func (k ListKind) Top(n int) ListTop { return ListTop{k, n} }

func (t ListTop) set(m *pb.ListTop) {
	if m.List == nil {
		m.List = new(pb.ListKind)
	}
	t.List.set(m.List)
	m.Limit = uint32(toInt32(t.Limit))
}

// VertexQuery selects the data that GetVertices returns for each vertex.
type VertexQuery struct {
	Counts  []ListKind
	Metrics []string
	// MetricWindows selects sums of metrics that keep periods.
	MetricWindows []MetricWindow
	// Viewer is typically the current user. For each edge type in ViewerEdges, GetVertices checks
	// whether Viewer has such an edge to each requested vertex. The zero Viewer is an anonymous
	// visitor, who has no edges.
	Viewer      Vertex
	ViewerEdges []string
	// IncludeDetails also returns the time, properties, labels and expiry of the viewer's edges.
	IncludeDetails bool
	// TopLabels selects up to 100 of the most used labels in each of its lists.
	TopLabels []ListTop
	// NewestNeighbors selects the vertices at the other end of up to 20 of the newest edges in each of its
	// lists.
	NewestNeighbors []ListTop
}

// GetVertices returns the data that q selects for up to 1,000 vertices in one call, for example to
// render a feed. A call may read 10,000 values, and may ask for 10,000 top labels and newest neighbors.
func (c *Client) GetVertices(ctx context.Context, vertices []Vertex, q VertexQuery) ([]VertexData, error) {
	m := c.conn.idle.pages.get()
	defer m.release(c.conn)
	if err := m.setRequest(vertices, &q); err != nil {
		return nil, err
	}

	invoke := rpcInto[*pb.GetVerticesRequest](c.conn, pb.Graph_GetVertices_FullMethodName, &m.response)
	resp, err := read(ctx, c, invoke, &m.request, &m.request.Consistency)
	if err != nil {
		return nil, err
	}

	page, err := newVertexPage(&m.request, resp)
	if err != nil {
		return nil, err
	}
	if m.request.Viewer == nil {
		none := make(pb.DenseBits, (len(vertices)+7)/8)
		page.exists = slices.Repeat([]pb.DenseBits{none}, len(q.ViewerEdges))
	}

	data := make([]VertexData, len(vertices))
	for i, v := range vertices {
		data[i] = VertexData{Vertex: v, page: page, row: i}
	}
	return data, nil
}

// pageMessages holds the messages of one call of GetVertices. They are reused, because a request has a dozen parts.
type pageMessages struct {
	request  pb.GetVerticesRequest
	vertices pb.VertexBatch
	viewer   pb.Vertex
	response pb.GetVerticesResponse
}

func (m *pageMessages) release(conn *Conn) {
	m.response.Reset()
	conn.idle.pages.put(m)
}

// setRequest sets all fields of m.request except for its consistency.
func (m *pageMessages) setRequest(vertices []Vertex, q *VertexQuery) error {
	req := &m.request
	req.Dense = true
	req.Vertices = &m.vertices
	setVertexBatch(req.Vertices, vertices)

	// Copying the names lets the caller keep its query on the stack.
	req.Metrics = append(req.Metrics[:0], q.Metrics...)
	req.Counts = setMessages(req.Counts, q.Counts, ListKind.set)
	req.TopLabels = setMessages(req.TopLabels, q.TopLabels, ListTop.set)
	req.NewestNeighbors = setMessages(req.NewestNeighbors, q.NewestNeighbors, ListTop.set)

	req.Viewer, req.ViewerEdges, req.IncludeDetails = nil, req.ViewerEdges[:0], false
	if q.Viewer != (Vertex{}) {
		m.viewer.Type, m.viewer.Id = q.Viewer.Type, q.Viewer.ID
		req.Viewer = &m.viewer
		req.ViewerEdges = append(req.ViewerEdges, q.ViewerEdges...)
		req.IncludeDetails = q.IncludeDetails
	}

	req.MetricWindows = req.MetricWindows[:0]
	for _, w := range q.MetricWindows {
		selected, err := w.proto()
		if err != nil {
			return err
		}
		req.MetricWindows = append(req.MetricWindows, selected)
	}
	return nil
}

// setMessages returns a message for each of the values. It reuses those within the capacity of messages.
func setMessages[V, M any](messages []*M, values []V, set func(V, *M)) []*M {
	messages = slices.Grow(messages[:0], len(values))[:len(values)]
	for i, v := range values {
		if messages[i] == nil {
			messages[i] = new(M)
		}
		set(v, messages[i])
	}
	return messages
}
