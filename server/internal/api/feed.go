package api

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

const (
	maxFeedVertices = 1000
	maxFeedColumns  = 100 // elements in each of the other repeated fields
)

func (s *graphService) GetVertices(
	ctx context.Context, req *pb.GetVerticesRequest,
) (_ *pb.GetVerticesResponse, err error) {
	if err := checkFeedSize(req); err != nil {
		return nil, err
	}
	var plan feedPlan
	resp := &pb.GetVerticesResponse{}
	resp.Token, err = s.lookups.read(ctx, req, func(sc schemaCodec, b *lookupBatch) error {
		plan = feedPlan{sc: sc, batch: b}
		return plan.decode(req)
	}, func(results []graph.LookupResult) error {
		if err := plan.encode(resp, req, results); err != nil || !hasListTops(req) {
			return err
		}
		return plan.encodeListTops(ctx, s.ids, resp, req)
	})
	return resp, err
}

func checkFeedSize(req *pb.GetVerticesRequest) error {
	for _, f := range [...]struct {
		name     string
		n, limit int
	}{
		{"vertices", req.GetVertices().Len(), maxFeedVertices}, {"counts", len(req.GetCounts()), maxFeedColumns},
		{"metrics", len(req.GetMetrics()), maxFeedColumns}, {"viewer_edges", len(req.GetViewerEdges()), maxFeedColumns},
		{"top_labels", len(req.GetTopLabels()), maxFeedColumns},
		{"newest_neighbors", len(req.GetNewestNeighbors()), maxFeedColumns},
	} {
		if f.n > f.limit {
			return graph.Invalidf(f.name, fmt.Sprintf("0 to %d", f.limit), "has %d elements; split the request", f.n)
		}
	}
	return checkFeedValues(feedValues(req))
}

// feedValues returns the number of values that the response to req will contain.
func feedValues(req *pb.GetVerticesRequest) int {
	return req.GetVertices().Len() * (len(req.GetCounts()) + len(req.GetMetrics()) + len(req.GetViewerEdges()) +
		len(req.GetTopLabels()) + len(req.GetNewestNeighbors()))
}

func checkFeedValues(n int) error {
	if n <= graph.MaxBatch {
		return nil
	}
	return graph.Invalidf("vertices", fmt.Sprintf("at most %d values in total", graph.MaxBatch),
		"the request reads at least %d values; request fewer vertices", n)
}

// feedPlan converts a GetVertices request to storage lookups and builds the response from their
// results. The response is a table with one row per vertex. Each column is an edge count, a metric,
// a check for an edge between the viewing user and the vertex, or the top labels or newest neighbors
// of a list.
type feedPlan struct {
	sc       schemaCodec
	vertices []graph.Vertex
	batch    *lookupBatch
}

// feedCell locates one value in a GetVertices response. row is the index of the vertex. column is
// an index into the field of the response that belongs to the kind of lookup.
type feedCell struct{ row, column uint16 }

// cell assigns a cell to the first lookup that has none. It returns the batch, so that the caller can add
// that lookup.
func (p *feedPlan) cell(row, column int) *lookupBatch {
	p.batch.cells = append(p.batch.cells, feedCell{uint16(row), uint16(column)})
	return p.batch
}

// addColumn adds a copy of q for each vertex that has the same type as q's vertex.
func (p *feedPlan) addColumn(column int, q graph.Lookup) {
	qs, cells := p.batch.qs, p.batch.cells
	for row, v := range p.vertices {
		if v.Type == q.List.Vertex.Type {
			qs = append(qs, q)
			qs[len(qs)-1].List.Vertex.ID = v.ID
			cells = append(cells, feedCell{uint16(row), uint16(column)})
		}
	}
	p.batch.qs, p.batch.cells = qs, cells
}

// decode builds the storage lookups for req. It orders them by requested field instead of by vertex. This
// keeps together the lookups that read the same edge list, such as the viewing user's likes, and those
// that read the same count or metric.
func (p *feedPlan) decode(req *pb.GetVerticesRequest) (err error) {
	if p.vertices, err = p.sc.decodeVertices(p.batch.rows, req.GetVertices()); err != nil {
		return err
	}
	p.batch.rows = p.vertices
	p.batch.cells = p.batch.cells[:0]
	var viewer graph.Vertex
	if req.GetViewer() != nil || len(req.GetViewerEdges()) > 0 {
		if viewer, err = p.sc.decodeVertex("viewer", req.GetViewer()); err != nil {
			return err
		}
	}
	kind := graph.LookupExists
	if req.GetEdgeDetails() {
		kind = graph.LookupEdge
	}
	for i, name := range req.GetViewerEdges() {
		if err := p.addViewerEdge(i, name, viewer, kind); err != nil {
			return fieldMap{"type", elementPath("viewer_edges", i)}.rename(err)
		}
	}
	for i, name := range req.GetMetrics() {
		if err := p.addMetric(i, name); err != nil {
			return err
		}
	}
	for i, list := range req.GetCounts() {
		if err := p.addList(i, list, graph.LookupCount, 0); err != nil {
			return prefixField(elementPath("counts", i), err)
		}
		// Check the limit on the number of values again. A requested edge count needs one lookup per
		// destination vertex type, so there may be more lookups than requested values.
		if err := checkFeedValues(len(p.batch.qs)); err != nil {
			return err
		}
	}
	return p.addListTops(req)
}

func (p *feedPlan) addViewerEdge(column int, name string, viewer graph.Vertex, kind graph.LookupKind) error {
	def, dir, err := p.sc.decodeDirectedType("type", name, graph.Out)
	if err != nil {
		return err
	}
	variants := def.Select(viewer.Type, dir, 0)
	if len(variants) == 0 {
		allowed := slices.Compact(graph.NeighborTypes(def.Variants(), graph.In-dir))
		return graph.Invalidf("viewer.type", p.sc.VertexTypeNames(allowed), "vertex type %q has no %q edges",
			p.sc.VertexTypeName(viewer.Type), name)
	}
	for _, variant := range variants {
		for row, v := range p.vertices {
			src, dst := viewer, v
			if dir == graph.In {
				src, dst = dst, src
			}
			if src.Type == variant.From && dst.Type == variant.To {
				p.cell(row, column).addEdge(kind, variant, src.ID, dst.ID)
			}
		}
	}
	return nil
}

func (p *feedPlan) addMetric(column int, name string) error {
	declared := false
	for _, t := range p.sc.VertexTypes() {
		def, ok := p.sc.Metric(t.ID, name)
		if !ok {
			continue
		}
		declared = true
		p.addColumn(column, graph.CounterLookup(graph.CounterRef{Vertex: graph.Vertex{Type: t.ID}, Metric: def.ID}))
	}
	if declared {
		return nil
	}
	var known []string
	for _, t := range p.sc.VertexTypes() {
		for _, m := range t.Metrics {
			known = append(known, m.Name)
		}
	}
	slices.Sort(known)
	return unknownNameError(elementPath("metrics", column), name, "metric", slices.Compact(known))
}

func (p *feedPlan) addList(column int, req *pb.ListKind, kind graph.LookupKind, limit uint8) error {
	k, err := p.sc.decodeListKind(req)
	if err == nil && kind == graph.LookupTopLabels {
		err = checkTopLabels("type", k.def, k.label)
	}
	if err != nil {
		return err
	}
	before := len(p.batch.qs)
	if kind == graph.LookupCount {
		p.addCounts(column, k)
	} else {
		p.addTops(column, k, kind, limit)
	}
	// The request may select outgoing edges implicitly, by omitting the direction or by combining IN
	// with the edge type's inverse name. If the vertices can have only incoming edges of this type,
	// that is probably a mistake. Return an error instead of counts that are all zero.
	isDestination := func(v graph.Vertex) bool { return len(k.def.Select(v.Type, graph.In, 0)) > 0 }
	if len(p.batch.qs) == before && k.dir == graph.Out && req.GetDirection() != pb.Direction_OUT &&
		slices.ContainsFunc(p.vertices, isDestination) {
		return graph.Invalidf("direction", "IN or OUT",
			"none of the vertices has outgoing %q edges; use the opposite direction", k.def.Name)
	}
	return nil
}

// addCounts adds the counts one variant after another, so that storage can read each as a column.
func (p *feedPlan) addCounts(column int, k listKind) {
	for _, variant := range k.def.Select(0, k.dir, k.neighbor) {
		list := variant.ForwardList(0)
		if k.dir == graph.In {
			list = variant.InverseList(0)
		}
		p.addColumn(column, graph.Lookup{Kind: graph.LookupCount, List: list, Key: k.label})
	}
}

// addTops adds the lookups one vertex after another, because encodeListTops merges adjacent results.
func (p *feedPlan) addTops(column int, k listKind, kind graph.LookupKind, limit uint8) {
	for row, v := range p.vertices {
		p.batch.addList(listLookup{kind, k.dir, limit, k.label}, k.def.Select(v.Type, k.dir, k.neighbor), v.ID)
		for len(p.batch.cells) < len(p.batch.qs) {
			p.cell(row, column)
		}
	}
}

// encode sets the counts, metrics and viewer edges of resp. It allocates the messages and their values in bulk.
func (p *feedPlan) encode(
	resp *pb.GetVerticesResponse, req *pb.GetVerticesRequest, results []graph.LookupResult,
) error {
	n, nc, ne := len(p.vertices), len(req.GetCounts()), len(req.GetViewerEdges())
	columns := newMessages[pb.ValueColumn](nc + len(req.GetMetrics()))
	values, exists := make([]int64, n*len(columns)), make([]bool, n*ne)
	for i, c := range columns {
		c.Values = values[i*n:][:n:n]
	}
	resp.Counts, resp.Metrics, resp.ViewerEdges = columns[:nc:nc], columns[nc:], newMessages[pb.ViewerEdgeColumn](ne)
	for i, c := range resp.ViewerEdges {
		c.Exists = exists[i*n:][:n:n]
		if req.GetEdgeDetails() {
			c.Details = newMessages[pb.EdgeDetails](n)
		}
	}
	propBytes := 0
	for i, cell := range p.batch.cells {
		r := &results[i]
		switch p.batch.qs[i].Kind {
		case graph.LookupCount:
			resp.Counts[cell.column].Values[cell.row] += r.Value
		case graph.LookupCounter:
			resp.Metrics[cell.column].Values[cell.row] = r.Value
		case graph.LookupExists:
			resp.ViewerEdges[cell.column].Exists[cell.row] = r.Found
		case graph.LookupEdge:
			// Limit the total size of edge properties, so that the response fits in a gRPC message (see
			// maxPageOverhead). Only a request for several edges per vertex can exceed the limit.
			if propBytes += len(r.Props); propBytes > graph.MaxPageBytes {
				return graph.Invalidf("edge_details", fmt.Sprintf("at most %d bytes of properties", graph.MaxPageBytes),
					"the response is too large; request fewer vertices or viewer edges")
			}
			a, err := graph.DecodeAttributes(r.Props)
			if err != nil {
				return err
			}
			c := resp.ViewerEdges[cell.column]
			d := c.Details[cell.row]
			c.Exists[cell.row], d.Time = r.Found, r.Time
			d.Properties, d.Labels, d.ExpireAt = a.Properties, a.Labels, a.ExpireAt
		}
	}
	return nil
}

// newMessages returns n empty messages, using only two allocations in total.
func newMessages[M any](n int) []*M {
	messages, pointers := make([]M, n), make([]*M, n)
	for i := range messages {
		pointers[i] = &messages[i]
	}
	return pointers
}
