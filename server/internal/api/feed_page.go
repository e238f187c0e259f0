package api

import (
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// A feedPage is one execution of a feedPlan. It adds the IDs of a request to the lookups of the plan, and encodes their
// results as a dense page. Later requests reuse its memory.
type feedPage struct {
	sc    schemaCodec
	batch *lookupBatch
	shape pb.DenseShape

	vertices []graph.Vertex
	types    []graph.VertexType // of the groups, in ascending order
	groups   []vertexGroup
	ids      []uint64 // the IDs of all groups
	rows     []uint16 // the rows of all groups

	targets []feedTarget      // each has a result for each row of its group
	ranges  []*pb.PeriodRange // for each window of a metric

	table  pb.DenseTable
	cells  []int32 // see findCells
	labels []edgelist.LabelTable
}

// vertexGroup holds the requested vertices of one type, and their rows in the page.
type vertexGroup struct {
	ids  []uint64
	rows []uint16
}

// decode adds the lookups of q.req to b.
func (p *feedPage) decode(sc schemaCodec, b *lookupBatch, q *feedQuery) (err error) {
	req := q.req
	p.sc, p.batch, p.shape = sc, b, req.DenseShape()
	p.targets = p.targets[:0]
	p.ranges = p.ranges[:0]

	if p.vertices, err = sc.decodeVertices(p.vertices, req.GetVertices()); err != nil {
		return err
	}
	p.groupByType()

	var viewer graph.Vertex
	if req.GetViewer() != nil || len(req.GetViewerEdges()) > 0 {
		if viewer, err = sc.decodeVertex("viewer", req.GetViewer()); err != nil {
			return err
		}
	}

	if err := q.plan.compile(sc, req, p.types, viewer.Type); err != nil {
		return err
	}
	if err := p.checkSize(&q.plan); err != nil {
		return err
	}

	for i := range q.plan.steps {
		p.addStep(&q.plan.steps[i], viewer.ID)
	}
	return p.addMetricWindows(req.GetMetricWindows())
}

// groupByType sets p.types and p.groups from p.vertices. A column of lookups has one vertex type, whereas a page may
// mix several.
func (p *feedPage) groupByType() {
	p.types = p.types[:0]
	for _, v := range p.vertices {
		if !slices.Contains(p.types, v.Type) {
			p.types = append(p.types, v.Type)
		}
	}
	slices.Sort(p.types)

	p.groups = p.groups[:0]
	ids := slices.Grow(p.ids[:0], len(p.vertices)) // The groups point into both, so they must not move.
	rows := slices.Grow(p.rows[:0], len(p.vertices))
	for _, t := range p.types {
		start := len(ids)
		for row, v := range p.vertices {
			if v.Type == t {
				ids = append(ids, v.ID)
				rows = append(rows, uint16(row))
			}
		}
		p.groups = append(p.groups, vertexGroup{ids[start:], rows[start:]})
	}
	p.ids, p.rows = ids, rows
}

// checkSize applies the limits that depend on the plan.
func (p *feedPage) checkSize(plan *feedPlan) error {
	if tops := plan.tops * len(p.vertices); tops > maxFeedTops {
		return graph.Invalidf("vertices", fmt.Sprintf("at most %d labels and neighbors in total", maxFeedTops),
			"the request asks for at least %d; request fewer vertices or lower the limits", tops)
	}

	// A list needs a step for each destination type, so there may be more results than requested values.
	values := 0
	for i := range plan.steps {
		values += len(p.groups[plan.steps[i].group].ids)
	}
	return checkFeedValues(values)
}

func (p *feedPage) addStep(step *feedStep, viewer uint64) {
	p.targets = append(p.targets, step.feedTarget)
	ids := p.groups[step.group].ids

	if step.edge == nil {
		p.batch.qs = append(p.batch.qs, step.lookup)
		q := &p.batch.qs[len(p.batch.qs)-1]
		q.IDs = ids
		if q.ReadsEdges() {
			q.List.Vertex.ID = viewer
		}
		return
	}

	for _, id := range ids {
		if step.dir == graph.In {
			p.batch.addEdge(step.kind, step.edge, id, viewer)
		} else {
			p.batch.addEdge(step.kind, step.edge, viewer, id)
		}
	}
}

// appendDense appends the encoded page to buf.
func (p *feedPage) appendDense(buf []byte) ([]byte, error) {
	p.table.Reset(p.shape)

	results := p.batch.results
	for _, target := range p.targets {
		rows := p.groups[target.group].rows
		column := results[:len(rows)]
		results = results[len(rows):]

		switch target.kind {
		case graph.LookupCount, graph.LookupCounter, graph.LookupPeriods:
			// The values are added, because the count of a list with several variants has a step for each.
			values := p.table.Values(target.column)
			for i, row := range rows {
				values[row] += column[i].Value
			}
		case graph.LookupExists, graph.LookupEdge:
			edges := p.table.Edges(target.column)
			for i, row := range rows {
				if column[i].Found {
					edges.Set(int(row))
				}
			}
		}
	}

	if err := p.addTopLabels(); err != nil {
		return nil, err
	}
	if err := p.addDetails(); err != nil {
		return nil, err
	}
	return p.table.Append(buf), nil
}

// findCells returns the index of the result of each row in a column, or -1 for a vertex whose type lacks the column.
// The results are grouped by vertex type, but labels and details must be encoded in the order of the rows.
func (p *feedPage) findCells(kind graph.LookupKind, column int) []int32 {
	p.cells = slices.Grow(p.cells[:0], len(p.vertices))[:len(p.vertices)]
	for i := range p.cells {
		p.cells[i] = -1
	}

	first := 0
	for _, target := range p.targets {
		rows := p.groups[target.group].rows
		if target.kind == kind && target.column == column {
			for i, row := range rows {
				p.cells[row] = int32(first + i)
			}
		}
		first += len(rows)
	}
	return p.cells
}

func (p *feedPage) addTopLabels() (err error) {
	p.labels = slices.Grow(p.labels[:0], p.shape.TopLabels)[:p.shape.TopLabels]
	for column := range p.labels {
		out, names := p.table.Labels(column), &p.labels[column]
		names.Reset()
		add := func(label []byte, count uint64) { out.AddPair(names.Add(label), count) }

		for _, cell := range p.findCells(graph.LookupTopLabels, column) {
			var other uint64
			if cell >= 0 {
				if other, err = p.batch.results[cell].TopLabels(add); err != nil {
					return err
				}
			}
			out.EndRow(other)
		}

		for _, name := range names.Labels() {
			out.AddName(name)
		}
	}
	return nil
}

// addDetails adds the details of the viewer's edges. It limits the total size of their properties, so that the response
// fits in a gRPC message (see maxPageOverhead). Only a request for several edges per vertex can exceed the limit.
func (p *feedPage) addDetails() error {
	if !p.shape.Details {
		return nil
	}

	propBytes := 0
	for column := range p.shape.ViewerEdges {
		var cells []int32 // Many columns have no edge at all.
		err := p.table.AddDetails(column, func(row int, buf []byte) (int64, []byte, error) {
			if cells == nil {
				cells = p.findCells(graph.LookupEdge, column)
			}

			r := &p.batch.results[cells[row]]
			if propBytes += len(r.Props); propBytes > graph.MaxPageBytes {
				return 0, nil, graph.Invalidf("include_details",
					fmt.Sprintf("at most %d bytes of properties", graph.MaxPageBytes),
					"the response is too large; request fewer vertices or viewer edges")
			}

			buf, err := appendEdgeDetails(buf, r.Props)
			return r.Time, buf, err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
