package api

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

type lookupReader interface {
	// Lookup stores the result of qs[i] in results[i]. The window applies only to counts.
	Lookup(ctx context.Context, opts graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult) (string, error)
}

const (
	maxFeedVertices = 1000
	maxFeedColumns  = 100 // elements in each of counts, metrics and viewer_edges
)

func (s *graphService) GetVertices(ctx context.Context, req *pb.GetVerticesRequest) (*pb.GetVerticesResponse, error) {
	opts, err := decodeConsistency(req.GetConsistency())
	if err != nil {
		return nil, err
	}
	if err := checkFeedSize(req); err != nil {
		return nil, err
	}
	var plan feedPlan
	_, err = s.ids.read(ctx, opts, func(sc schemaCodec) error {
		plan = feedPlan{sc: sc}
		return plan.decode(req)
	})
	if err != nil {
		return nil, err
	}
	token, results := opts.Token, make([]graph.LookupResult, len(plan.lookups))
	if len(results) > 0 {
		token, err = s.backend.Lookup(ctx, opts, plan.lookups, graph.AllTime(), results)
	} else {
		_, err = graph.ParseToken(token)
	}
	if err != nil {
		return nil, readFields.rename(err)
	}
	rows, err := plan.encode(req, results)
	if err != nil {
		return nil, err
	}
	return &pb.GetVerticesResponse{Results: rows, Token: token}, nil
}

func checkFeedSize(req *pb.GetVerticesRequest) error {
	for _, f := range [...]struct {
		name     string
		n, limit int
	}{
		{"vertices", len(req.GetVertices()), maxFeedVertices}, {"counts", len(req.GetCounts()), maxFeedColumns},
		{"metrics", len(req.GetMetrics()), maxFeedColumns}, {"viewer_edges", len(req.GetViewerEdges()), maxFeedColumns},
	} {
		if f.n > f.limit {
			return graph.Invalidf(f.name, fmt.Sprintf("0 to %d", f.limit), "has %d elements; split the request", f.n)
		}
	}
	return checkFeedValues(feedValues(req))
}

// feedValues returns the number of values in the response.
func feedValues(req *pb.GetVerticesRequest) int {
	return len(req.GetVertices()) * (len(req.GetCounts()) + len(req.GetMetrics()) + len(req.GetViewerEdges()))
}

func checkFeedValues(n int) error {
	if n <= graph.MaxBatch {
		return nil
	}
	return graph.Invalidf("vertices", fmt.Sprintf("at most %d counts, metrics and viewer edges in total", graph.MaxBatch),
		"the request reads at least %d values; request fewer vertices", n)
}

// feedPlan translates a GetVertices request to lookups, and their results to the response. The
// response is a table with a row per vertex and a column per count, metric and viewer edge.
type feedPlan struct {
	sc       schemaCodec
	vertices []graph.Vertex
	lookups  []graph.Lookup
	cells    []feedCell // cells[i] receives the result of lookups[i]
}

// feedCell locates a value in the response. The kind of the lookup selects the field.
type feedCell struct{ row, column uint16 }

func (p *feedPlan) add(row, column int, q graph.Lookup) {
	p.lookups, p.cells = append(p.lookups, q), append(p.cells, feedCell{uint16(row), uint16(column)})
}

// decode adds the lookups column by column, so that those in the viewer's list are adjacent.
func (p *feedPlan) decode(req *pb.GetVerticesRequest) (err error) {
	p.vertices = make([]graph.Vertex, len(req.GetVertices()))
	p.lookups, p.cells = make([]graph.Lookup, 0, feedValues(req)), make([]feedCell, 0, feedValues(req))
	for i, v := range req.GetVertices() {
		if p.vertices[i], err = p.sc.decodeVertex("vertex", v); err != nil {
			return fieldMap{"vertex", elementPath("vertices", i)}.rename(err)
		}
	}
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
		if err := p.addCount(i, list); err != nil {
			return prefixField(elementPath("counts", i), err)
		}
		// A count needs a lookup for each destination type.
		if err := checkFeedValues(len(p.lookups)); err != nil {
			return err
		}
	}
	return nil
}

// listTypes returns the vertex types of the owner and of the peers of an edge list.
func listTypes(def *graph.EdgeTypeDef, dir graph.Direction) (owner, peer graph.VertexType) {
	if dir == graph.In {
		return def.To, def.From
	}
	return def.From, def.To
}

func (p *feedPlan) addViewerEdge(column int, name string, viewer graph.Vertex, kind graph.LookupKind) error {
	def, dir, err := p.sc.decodeDirectedType("type", name, graph.Out)
	if err != nil {
		return err
	}
	applies := false
	for _, variant := range def.Variants() {
		owner, peer := listTypes(variant, dir)
		if owner != viewer.Type {
			continue
		}
		applies = true
		for row, v := range p.vertices {
			if v.Type != peer {
				continue
			}
			src, dst := viewer.ID, v.ID
			if dir == graph.In {
				src, dst = dst, src
			}
			list, id := variant.Locate(src, dst)
			p.add(row, column, graph.Lookup{Kind: kind, List: list, Peer: id})
		}
	}
	if !applies {
		return graph.Invalidf("viewer.type", p.ownerNames(def, dir), "vertex type %q has no %q edges", p.sc.VertexTypeName(viewer.Type), name)
	}
	return nil
}

// ownerNames lists the vertex types that have edges of the given type and direction.
func (p *feedPlan) ownerNames(def *graph.EdgeTypeDef, dir graph.Direction) string {
	var names []string
	for _, variant := range def.Variants() {
		owner, _ := listTypes(variant, dir)
		names = append(names, p.sc.VertexTypeName(owner))
	}
	return strings.Join(slices.Compact(names), ", ")
}

func (p *feedPlan) addMetric(column int, name string) error {
	declared := false
	for _, t := range p.sc.VertexTypes() {
		def, ok := p.sc.Metric(t.ID, name)
		if !ok {
			continue
		}
		declared = true
		for row, v := range p.vertices {
			if v.Type == t.ID {
				p.add(row, column, graph.Lookup{Kind: graph.LookupMetric, List: graph.ListKey{Vertex: v}, Metric: def.ID})
			}
		}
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

func (p *feedPlan) addCount(column int, kind *pb.ListKind) error {
	requested, err := decodeDirection("direction", kind.GetDirection())
	if err != nil {
		return err
	}
	def, dir, err := p.sc.decodeDirectedType("type", kind.GetType(), requested)
	if err != nil {
		return err
	}
	before, selected, reversed := len(p.lookups), false, false
	for _, variant := range def.Variants() {
		owner, peer := listTypes(variant, dir)
		if kind.GetPeerType() != "" && kind.GetPeerType() != p.sc.VertexTypeName(peer) {
			continue
		}
		selected = true
		for row, v := range p.vertices {
			switch {
			case v.Type != owner:
				reversed = reversed || v.Type == peer
			case dir == graph.In:
				p.add(row, column, graph.Lookup{Kind: graph.LookupCount, List: variant.InverseList(v.ID)})
			default:
				p.add(row, column, graph.Lookup{Kind: graph.LookupCount, List: variant.ForwardList(v.ID)})
			}
		}
	}
	if !selected {
		return graph.Invalidf("peer_type", p.ownerNames(def, graph.In-dir), "these edges do not lead to vertex type %.64q", kind.GetPeerType())
	}
	// OUT is the default, so this is almost certainly a forgotten direction. Zeros would hide it.
	if len(p.lookups) == before && reversed && requested == graph.Out && dir == graph.Out {
		return graph.Invalidf("direction", "IN", "none of the vertices has outgoing %q edges; use direction IN", def.Name)
	}
	return nil
}

// encode builds the rows of the response. It allocates the messages in bulk.
func (p *feedPlan) encode(req *pb.GetVerticesRequest, results []graph.LookupResult) ([]*pb.VertexResult, error) {
	n, nc, nm, ne := len(p.vertices), len(req.GetCounts()), len(req.GetMetrics()), len(req.GetViewerEdges())
	rows, edges := newMessages[pb.VertexResult](n), newMessages[pb.ViewerEdge](n*ne)
	counts, metrics := make([]uint64, n*nc), make([]int64, n*nm)
	for i, row := range rows {
		row.Counts, row.Metrics, row.ViewerEdges = counts[i*nc:][:nc:nc], metrics[i*nm:][:nm:nm], edges[i*ne:][:ne:ne]
	}
	propBytes := 0
	for i, cell := range p.cells {
		switch r, row := &results[i], rows[cell.row]; p.lookups[i].Kind {
		case graph.LookupCount:
			row.Counts[cell.column] += uint64(r.Value)
		case graph.LookupMetric:
			row.Metrics[cell.column] = r.Value
		default:
			// One edge per vertex always fits. See maxPageOverhead for the size on the wire.
			if propBytes += len(r.Props); propBytes > graph.MaxPageBytes {
				return nil, graph.Invalidf("edge_details", fmt.Sprintf("at most %d bytes of properties", graph.MaxPageBytes),
					"the response is too large; request fewer vertices or viewer edges")
			}
			props, err := graph.DecodeProps(r.Props)
			if err != nil {
				return nil, err
			}
			e := row.ViewerEdges[cell.column]
			e.Exists, e.Time, e.Properties = r.Found, r.Time, props
		}
	}
	return rows, nil
}

// newMessages returns n empty messages with two allocations.
func newMessages[M any](n int) []*M {
	messages, pointers := make([]M, n), make([]*M, n)
	for i := range messages {
		pointers[i] = &messages[i]
	}
	return pointers
}
