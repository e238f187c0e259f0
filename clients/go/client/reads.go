package client

import (
	"context"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// GetEdge returns e with its stored time, properties, labels and expiry, or fails with ErrNotFound.
func (c *Client) GetEdge(ctx context.Context, e Edge) (Edge, error) {
	req := &pb.GetEdgeRequest{Src: e.Src.proto(), Type: e.Type, Dst: e.Dst.proto()}
	resp, err := read(ctx, c, c.graph.GetEdge, req, &req.Consistency)
	return fromEdge(resp.GetEdge()), err
}

// HasEdge reports whether an edge exists.
func (c *Client) HasEdge(ctx context.Context, e Edge) (bool, error) {
	req := &pb.HasEdgeRequest{Src: e.Src.proto(), Type: e.Type, Dst: e.Dst.proto()}
	resp, err := read(ctx, c, c.graph.HasEdge, req, &req.Consistency)
	return resp.GetExists(), err
}

// HasEdges reports for each of up to 10,000 edges whether it exists. The edges must have the same
// edge type and vertex types.
func (c *Client) HasEdges(ctx context.Context, edges []Edge) ([]bool, error) {
	resp, err := c.hasEdges(ctx, edges, false)
	return resp.GetExists(), err
}

// GetEdges is like HasEdges for up to 1,000 edges, but returns each edge with its stored time, properties, labels
// and expiry, or nil if it does not exist.
func (c *Client) GetEdges(ctx context.Context, edges []Edge) ([]*Edge, error) {
	resp, err := c.hasEdges(ctx, edges, true)
	if err != nil {
		return nil, err
	}
	if len(resp.Exists) != len(edges) {
		return nil, errMalformed
	}

	found := make([]*Edge, len(edges))
	details := resp.Details
	for i, e := range edges {
		if !resp.Exists[i] {
			continue
		}
		if len(details) == 0 {
			return nil, errMalformed
		}

		e.Time = fromMicros(details[0].Time)
		e.Properties = details[0].Properties
		e.Labels = details[0].Labels
		e.ExpireAt = fromMicros(details[0].ExpireAt)
		found[i] = &e
		details = details[1:]
	}
	return found, nil
}

func (c *Client) hasEdges(ctx context.Context, edges []Edge, details bool) (*pb.HasEdgesResponse, error) {
	if len(edges) == 0 {
		return &pb.HasEdgesResponse{}, nil
	}

	req := &pb.HasEdgesRequest{
		Type:           edges[0].Type,
		SrcType:        edges[0].Src.Type,
		DstType:        edges[0].Dst.Type,
		IncludeDetails: details,
	}

	for i, e := range edges {
		if e.Type != req.Type || e.Dst.Type != req.DstType || e.Src.Type != edges[0].Src.Type {
			return nil,
				fmt.Errorf("liana: %w: edges[%d] must have the same types as edges[0]; use GetVertices to mix types",
					ErrInvalid, i)
		}
	}

	req.SrcIds, req.DstIds = []string{edges[0].Src.ID}, convert(edges, func(e Edge) string { return e.Dst.ID })
	if slices.ContainsFunc(edges, func(e Edge) bool { return e.Src != edges[0].Src }) {
		req.SrcIds = convert(edges, func(e Edge) string { return e.Src.ID })
	}

	return read(ctx, c, c.graph.HasEdges, req, &req.Consistency)
}

// CountEdges returns the exact number of edges in a list.
func (c *Client) CountEdges(ctx context.Context, list List) (int64, error) {
	resp, err := c.count(ctx, list, 0)
	return int64(resp.GetCount()), err
}

func (c *Client) count(ctx context.Context, list List, topLabels int) (*pb.CountEdgesResponse, error) {
	l := list.proto()
	req := &pb.CountEdgesRequest{
		Vertex:       l.Vertex,
		Type:         l.Type,
		Direction:    l.Direction,
		Window:       l.Window,
		NeighborType: l.NeighborType,
		Label:        list.Label,
		TopLabels:    uint32(toInt32(topLabels)),
	}
	return read(ctx, c, c.graph.CountEdges, req, &req.Consistency)
}

// LabelCounts holds the most used labels of a list.
type LabelCounts struct {
	// Top is ordered by descending count, and then by label.
	Top []LabelCount
	// Other is the sum of the counts of all other labels. It does not include edges without a label.
	Other int64
}

// LabelCount is the number of edges in a list that have a label.
type LabelCount struct {
	Label string
	Count int64
}

func fromLabelCounts(counts *pb.LabelCounts) LabelCounts {
	top := convert(counts.GetTop(), func(c *pb.LabelCount) LabelCount { return LabelCount{c.Label, int64(c.Count)} })
	return LabelCounts{top, int64(counts.GetOther())}
}

// TopLabels returns the exact counts of the n most used labels in a list. n must be 1 to 100, and
// list.Label must be empty.
func (c *Client) TopLabels(ctx context.Context, list List, n int) (LabelCounts, error) {
	if n < 1 {
		return LabelCounts{}, fmt.Errorf("liana: %w: n must be 1 to 100, got %d", ErrInvalid, n)
	}
	resp, err := c.count(ctx, list, n)
	return fromLabelCounts(resp.GetLabels()), err
}

// BatchCountEdges is like CountEdges, but returns one count for each of up to 10,000 vertices, using that
// vertex as list.Vertex.
func (c *Client) BatchCountEdges(ctx context.Context, list List, vertices []Vertex) ([]int64, error) {
	if len(vertices) == 0 {
		return nil, nil
	}
	req := &pb.BatchCountEdgesRequest{
		Vertices: vertexBatch(vertices),
		Window:   window(list.Since, list.Until, list.Allow1970),
		Lists:    []*pb.ListKind{ListKind{list.Type, list.Incoming, list.NeighborType, list.Label}.proto()},
	}
	resp, err := read(ctx, c, c.graph.BatchCountEdges, req, &req.Consistency)
	return convert(resp.GetCounts(), func(n uint64) int64 { return int64(n) }), err
}

// vertexBatch packs the IDs of the vertices if it can.
func vertexBatch(vertices []Vertex) *pb.VertexBatch {
	packed := make([]uint64, 0, len(vertices))
	for _, v := range vertices {
		id := pb.IntID(v.ID)
		if id == math.MaxUint64 || v.Type != vertices[0].Type {
			break
		}
		// An ID with a leading zero may be a string ID, which differs from the ID without the zero.
		if v.ID[0] == '0' && v.ID != "0" {
			break
		}

		packed = append(packed, id)
		if len(packed) == len(vertices) {
			return &pb.VertexBatch{Types: []string{v.Type}, PackedIds: packed}
		}
	}

	b := &pb.VertexBatch{Ids: make([]string, 0, len(vertices))}
	for _, v := range vertices {
		b.Append(&pb.Vertex{Type: v.Type, Id: v.ID})
	}
	return b
}

// Page selects a page of a list. The zero value selects the newest 100 edges.
type Page struct {
	Order Order
	// Size is the maximum number of edges, up to 10,000.
	Size int
	// Token is the next-page token from an earlier ListEdges call for the same list, or "" for the
	// first page.
	Token string
	// Skip is the number of edges to skip at the start of the list. It cannot be combined with Token.
	Skip uint64
	// OmitDetails leaves out the properties, labels and expiry of the edges, which is faster.
	OmitDetails bool
}

// ListEdges returns one page of a list and the token for the next page. The token is empty after
// the last page.
func (c *Client) ListEdges(ctx context.Context, list List, page Page) (edges []Edge, next string, err error) {
	l := list.proto()
	req := &pb.ListEdgesRequest{
		Vertex:       l.Vertex,
		Type:         l.Type,
		Direction:    l.Direction,
		Window:       l.Window,
		NeighborType: l.NeighborType,
		Label:        list.Label,
		Order:        pb.Order(page.Order),
		PageSize:     toInt32(page.Size),
		PageToken:    page.Token,
		Skip:         page.Skip,
		OmitDetails:  page.OmitDetails,
		AllowPacked:  true,
	}
	resp, err := read(ctx, c, c.graph.ListEdges, req, &req.Consistency)
	if err != nil {
		return nil, "", err
	}
	if resp.Packed == nil {
		return convert(resp.Edges, fromEdge), resp.NextPageToken, nil
	}

	edges, ok := fromPacked(list.Vertex, resp.Packed)
	if !ok {
		return nil, "", errMalformed
	}
	return edges, resp.NextPageToken, nil
}

func fromPacked(owner Vertex, packed *pb.PackedEdges) (edges []Edge, ok bool) {
	edges = make([]Edge, len(packed.NeighborIds))
	ids := pb.FormatIDs(packed.NeighborIds)
	ok = packed.Unpack(func(i int, details pb.PackedDetails) {
		e := &edges[i]
		*e = Edge{
			Src:        owner,
			Type:       packed.Type,
			Dst:        Vertex{packed.NeighborType, ids[i]},
			Time:       fromMicros(packed.Times[i]),
			Properties: details.Properties,
			Labels:     details.Labels,
			ExpireAt:   fromMicros(details.ExpireAt),
		}
		if packed.Incoming {
			e.Src, e.Dst = e.Dst, e.Src
		}
	})
	return edges, ok
}

// Edges iterates over a list and fetches pages as needed. An error ends the iteration.
func (c *Client) Edges(ctx context.Context, list List, order Order) iter.Seq2[Edge, error] {
	return paginate(func(token string, size int32) ([]Edge, string, error) {
		return c.ListEdges(ctx, list, Page{Order: order, Size: int(size), Token: token})
	})
}

// paginate iterates over the items of all pages. The first page is small, because callers often stop early.
func paginate[T any](fetch func(token string, size int32) (items []T, next string, err error)) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		items, next, err := fetch("", 100)
		for ; err == nil; items, next, err = fetch(next, 1000) {
			for _, item := range items {
				if !yield(item, nil) {
					return
				}
			}
			if next == "" {
				return
			}
		}
		var zero T
		yield(zero, err)
	}
}

// ListKind describes an edge list without naming a vertex, such as "incoming likes". See List for
// the fields.
type ListKind struct {
	Type         string
	Incoming     bool
	NeighborType string
	Label        string
}

// Out selects the outgoing edges of a type.
func Out(edgeType string) ListKind { return ListKind{Type: edgeType} }

// In selects the incoming edges of a type.
func In(edgeType string) ListKind { return ListKind{Type: edgeType, Incoming: true} }

func (k ListKind) proto() *pb.ListKind {
	return &pb.ListKind{Type: k.Type, Direction: direction(k.Incoming), NeighborType: k.NeighborType, Label: k.Label}
}

// ListTop selects the first few labels or neighbors of an edge list.
type ListTop struct {
	List  ListKind
	Limit int // required: 1 to 100 labels, or 1 to 20 neighbors
}

// Top selects the first n labels or neighbors of the list, for use in a VertexQuery.
func (k ListKind) Top(n int) ListTop { return ListTop{k, n} }

func (t ListTop) proto() *pb.ListTop {
	return &pb.ListTop{List: t.List.proto(), Limit: uint32(toInt32(t.Limit))}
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

// VertexData is the data of one vertex. The argument of each method is an index into a field of the VertexQuery, and
// the method panics if it is out of range.
//
// A VertexData is a view of the response, so it keeps the data of all requested vertices in memory. It is safe for
// concurrent use.
type VertexData struct {
	Vertex Vertex

	// columns is a valid response with two changes. It has the ViewerEdges even of an anonymous viewer, and their
	// Details are indexed by row.
	columns *pb.GetVerticesResponse
	row     int
}

// Count returns the number of edges in the list Counts[i].
func (d VertexData) Count(i int) int64 { return d.columns.Counts[i].Values[d.row] }

// Metric returns the value of Metrics[i].
func (d VertexData) Metric(i int) int64 { return d.columns.Metrics[i].Values[d.row] }

// MetricWindow returns the sum of MetricWindows[i].
func (d VertexData) MetricWindow(i int) WindowSum {
	c := d.columns.MetricWindows[i]
	return WindowSum{Value: c.Values[d.row], Range: fromPeriodRange(c.Range)}
}

// ViewerHas reports whether the viewer has an edge of the type ViewerEdges[i] to the vertex.
func (d VertexData) ViewerHas(i int) bool { return d.columns.ViewerEdges[i].Exists[d.row] }

// ViewerEdge returns the details of the viewer's edge of the type ViewerEdges[i]. They are zero if there is no such
// edge, or if the query did not set IncludeDetails.
func (d VertexData) ViewerEdge(i int) EdgeDetails {
	rows := d.columns.ViewerEdges[i].Details
	if len(rows) == 0 || rows[d.row] == nil {
		return EdgeDetails{}
	}

	e := rows[d.row]
	return EdgeDetails{fromMicros(e.Time), e.Properties, e.Labels, fromMicros(e.ExpireAt)}
}

// TopLabels iterates over the labels that TopLabels[i] selects, and their counts. They are ordered by descending
// count, and then by label.
func (d VertexData) TopLabels(i int) iter.Seq2[string, int64] {
	c := d.columns.TopLabels[i]
	return func(yield func(string, int64) bool) {
		for j := c.Offsets[d.row]; j < c.Offsets[d.row+1]; j++ {
			if !yield(c.Labels[c.LabelIndexes[j]], int64(c.Counts[j])) {
				return
			}
		}
	}
}

// OtherLabels returns the sum of the counts of the labels that TopLabels(i) omits.
func (d VertexData) OtherLabels(i int) int64 { return int64(d.columns.TopLabels[i].Other[d.row]) }

// NewestNeighbors returns the vertices that NewestNeighbors[i] selects, newest first.
func (d VertexData) NewestNeighbors(i int) []Vertex {
	return convert(d.columns.NewestNeighbors[i].Values[d.row].Vertices, fromVertex)
}

// EdgeDetails holds the fields of an [Edge] other than its type and vertices.
type EdgeDetails struct {
	Time       time.Time
	Properties map[string]string
	Labels     []string
	ExpireAt   time.Time
}

// GetVertices returns the data that q selects for up to 1,000 vertices in one call, for example to
// render a feed. A call may read 10,000 values, and may ask for 10,000 top labels and newest neighbors.
func (c *Client) GetVertices(ctx context.Context, vertices []Vertex, q VertexQuery) ([]VertexData, error) {
	req := &pb.GetVerticesRequest{
		Vertices:        vertexBatch(vertices),
		Counts:          convert(q.Counts, ListKind.proto),
		Metrics:         q.Metrics,
		Viewer:          q.Viewer.proto(),
		ViewerEdges:     q.ViewerEdges,
		IncludeDetails:  q.IncludeDetails,
		TopLabels:       convert(q.TopLabels, ListTop.proto),
		NewestNeighbors: convert(q.NewestNeighbors, ListTop.proto),
	}
	if req.Viewer == nil {
		req.ViewerEdges = nil
		req.IncludeDetails = false
	}

	for _, w := range q.MetricWindows {
		selected, err := w.proto()
		if err != nil {
			return nil, err
		}
		req.MetricWindows = append(req.MetricWindows, selected)
	}

	resp, err := read(ctx, c, c.graph.GetVertices, req, &req.Consistency)
	if err != nil {
		return nil, err
	}
	if !resp.Answers(req) {
		return nil, errMalformed
	}

	for _, column := range resp.ViewerEdges {
		column.Details = column.DetailsByRow()
	}
	if req.Viewer == nil {
		none := &pb.ViewerEdgeColumn{Exists: make([]bool, len(vertices))}
		resp.ViewerEdges = slices.Repeat([]*pb.ViewerEdgeColumn{none}, len(q.ViewerEdges))
	}

	data := make([]VertexData, len(vertices))
	for i, v := range vertices {
		data[i] = VertexData{Vertex: v, columns: resp, row: i}
	}
	return data, nil
}

// Ranking holds the top of a ranking that the schema declares.
type Ranking struct {
	// Entries is ordered by descending count, and then by ascending ID. All counts are positive.
	Entries []RankedVertex
	// Since is the start of the ranking's window, or zero if it has none.
	Since time.Time
}

// RankedVertex is a vertex with its number of edges, or with the value of its metric.
type RankedVertex struct {
	Vertex Vertex
	Count  int64
}

// GetRanking returns the first vertices of the named ranking. limit is at most 1,000, and 0 means 100.
// The result is exact, but up to 10 seconds old, even in a Session or a Linearizable view. It omits hidden vertices.
func (c *Client) GetRanking(ctx context.Context, name string, limit int) (Ranking, error) {
	resp, err := c.graph.GetRanking(ctx, &pb.GetRankingRequest{Name: name, Limit: uint32(toInt32(limit))})
	entries := convert(resp.GetEntries(), func(e *pb.RankedVertex) RankedVertex {
		return RankedVertex{fromVertex(e.Vertex), e.Count}
	})
	return Ranking{entries, fromMicros(resp.GetSince())}, err
}

// Totals holds the totals of the whole database.
type Totals struct {
	Edges      []EdgeTotal
	Metrics    []MetricTotal
	Overflowed []MetricTotal // the metrics whose sum does not fit in an int64; they have no Sum
}

// EdgeTotal is the number of edges of a type whose destinations have the type DstType. It omits hidden edges, and
// counts a symmetric edge once.
type EdgeTotal struct {
	Type, DstType string
	Count         int64
}

// MetricTotal is the sum of a metric over all vertices of a type.
type MetricTotal struct {
	VertexType, Metric string
	Sum                int64
}

// GetTotals returns the number of edges of each type, and the sum of each metric. The result is up to 10 seconds old,
// even in a Session or a Linearizable view, and is exact once writes stop.
func (c *Client) GetTotals(ctx context.Context) (Totals, error) {
	resp, err := c.graph.GetTotals(ctx, &pb.GetTotalsRequest{})
	edges := convert(resp.GetEdges(), func(t *pb.EdgeTotal) EdgeTotal { return EdgeTotal{t.Type, t.DstType, t.Count} })
	metric := func(t *pb.MetricTotal) MetricTotal { return MetricTotal{t.VertexType, t.Metric, t.Sum} }
	return Totals{edges, convert(resp.GetMetrics(), metric), convert(resp.GetOverflowed(), metric)}, err
}
