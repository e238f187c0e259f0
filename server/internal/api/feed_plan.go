package api

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A feedPlan is the compiled form of a GetVertices request: its lookups without their IDs, and the places of their
// results. It serves all requests that have the same columns and vertex types, for as long as the schema is the same.
// It lacks the windows of metrics, because those move with the clock.
type feedPlan struct {
	schema *graph.Schema // nil if the plan is not valid
	types  []graph.VertexType
	steps  []feedStep
	tops   int // the most labels and neighbors in a row
}

// A feedStep reads one column for the vertices of one type. A column has several steps if the page mixes types, or if
// its list has variants.
type feedStep struct {
	feedTarget
	lookup graph.Lookup

	// If edge is not nil, each row needs a lookup of its own, because its edge is not in one list of the viewer.
	edge *graph.EdgeTypeDef
	dir  graph.Direction // of edge, seen from the viewer
}

// A feedTarget locates results in a page.
type feedTarget struct {
	kind   graph.LookupKind
	group  int // the index of the rows' vertex type
	column int // among the values, the viewer's edges, the top labels or the newest neighbors, according to kind
}

// compile sets p from a request whose vertices have the given types, unless p is already its plan. p must always get
// requests with the same columns and viewer type.
func (p *feedPlan) compile(
	sc schemaCodec, req *pb.GetVerticesRequest, types []graph.VertexType, viewerType graph.VertexType,
) error {
	if p.schema == sc.Schema && slices.Equal(p.types, types) {
		return nil
	}
	*p = feedPlan{types: append(p.types[:0], types...), steps: p.steps[:0]}

	kind := graph.LookupExists
	if req.GetIncludeDetails() {
		kind = graph.LookupEdge
	}
	for i, name := range req.GetViewerEdges() {
		if err := p.addViewerEdge(sc, i, name, viewerType, kind); err != nil {
			return fieldMap{"type", elementPath("viewer_edges", i)}.rename(err)
		}
	}
	edgeSteps := len(p.steps)

	for i, name := range req.GetMetrics() {
		refs := sc.metricsNamed(name)
		if len(refs) == 0 {
			return unknownNameError(elementPath("metrics", i), name, "metric", sc.allMetricNames())
		}
		for _, ref := range refs {
			p.add(len(req.GetCounts())+i, ref.Vertex.Type, feedStep{lookup: graph.CounterLookup(ref)})
		}
	}

	for i, list := range req.GetCounts() {
		if err := p.addList(sc, i, list, graph.LookupCount, 0); err != nil {
			return graph.PrefixField(elementPath("counts", i), err)
		}
	}

	if err := p.addTops(sc, "top_labels", req.GetTopLabels(), graph.LookupTopLabels, maxTopLabels); err != nil {
		return err
	}
	err := p.addTops(sc, "newest_neighbors", req.GetNewestNeighbors(), graph.LookupNewest, maxNewestNeighbors)
	if err != nil {
		return err
	}

	// Storage reads the adjacent columns of the same vertices together.
	slices.SortStableFunc(p.steps[edgeSteps:], func(a, b feedStep) int { return cmp.Compare(a.group, b.group) })
	p.schema = sc.Schema
	return nil
}

// add adds a step for the vertices of type t, if the page has any.
func (p *feedPlan) add(column int, t graph.VertexType, step feedStep) {
	if group := slices.Index(p.types, t); group >= 0 {
		step.feedTarget = feedTarget{kind: step.lookup.Kind, group: group, column: column}
		p.steps = append(p.steps, step)
	}
}

func (p *feedPlan) addViewerEdge(
	sc schemaCodec, column int, name string, viewerType graph.VertexType, kind graph.LookupKind,
) error {
	def, dir, err := sc.decodeDirectedType("type", name, graph.Out)
	if err != nil {
		return err
	}

	variants := def.Select(viewerType, dir, 0)
	if len(variants) == 0 {
		allowed := slices.Compact(graph.NeighborTypes(def.Variants(), graph.In-dir))
		return graph.Invalidf("viewer.type", sc.VertexTypeNames(allowed),
			"vertex type %q has no %q edges", sc.VertexTypeName(viewerType), name)
	}

	for _, variant := range variants {
		step := feedStep{lookup: graph.Lookup{Kind: kind, List: variant.ForwardList(0)}}
		if dir == graph.In || variant.Symmetric {
			step.edge, step.dir = variant, dir
		}
		p.add(column, variant.NeighborType(dir), step)
	}
	return nil
}

// addTops adds the columns of the field top_labels or newest_neighbors.
func (p *feedPlan) addTops(
	sc schemaCodec, field string, tops []*pb.ListTop, kind graph.LookupKind, maxLimit uint32,
) error {
	for i, top := range tops {
		if err := checkTopLimit("limit", top.GetLimit(), maxLimit); err != nil {
			return graph.PrefixField(elementPath(field, i), err)
		}
		if err := p.addList(sc, i, top.GetList(), kind, uint8(top.GetLimit())); err != nil {
			return graph.PrefixField(elementPath(field, i)+".list", err)
		}
		p.tops += int(top.GetLimit())
	}
	return nil
}

// addList adds a column that reads a list of each vertex.
func (p *feedPlan) addList(sc schemaCodec, column int, list *pb.ListKind, kind graph.LookupKind, limit uint8) error {
	k, err := sc.decodeListKind(list)
	if err == nil && kind == graph.LookupTopLabels {
		err = checkTopLabels("type", k.def, k.label)
	}
	if err != nil {
		return err
	}

	before := len(p.steps)
	for _, t := range p.types {
		for q := range (listLookup{kind, k.dir, limit, k.label}).of(k.def.Select(t, k.dir, k.neighbor), 0) {
			p.add(column, t, feedStep{lookup: q})
		}
	}

	// If the vertices can have only incoming edges of this type, an implicit direction is probably a
	// mistake. Return an error instead of counts that are all zero.
	implicitlyOut := k.dir == graph.Out && list.GetDirection() != pb.Direction_OUT
	isDestination := func(t graph.VertexType) bool { return len(k.def.Select(t, graph.In, 0)) > 0 }
	if len(p.steps) == before && implicitlyOut && slices.ContainsFunc(p.types, isDestination) {
		return &graph.InvalidError{
			Field: "direction",
			Limit: "IN or OUT",
			Msg:   fmt.Sprintf("none of the vertices has outgoing %q edges; use the opposite direction", k.def.Name),
			Cause: graph.WrongDirection,
		}
	}
	return nil
}

// metricsNamed returns the metrics of all vertex types that have the given name. Their vertex IDs are 0.
func (sc schemaCodec) metricsNamed(name string) (refs []graph.CounterRef) {
	for _, t := range sc.VertexTypes() {
		if def, ok := sc.Metric(t.ID, name); ok {
			refs = append(refs, graph.CounterRef{Vertex: graph.Vertex{Type: t.ID}, Metric: def.ID})
		}
	}
	return refs
}

func (sc schemaCodec) allMetricNames() (names []string) {
	for _, t := range sc.VertexTypes() {
		for _, m := range t.Metrics {
			names = append(names, m.Name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}
