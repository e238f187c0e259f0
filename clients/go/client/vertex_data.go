package client

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/proto/protocodec"
)

// VertexData is the data of one vertex. The argument of each method is an index into a field of the VertexQuery, and
// the method panics if it is out of range.
//
// A VertexData is a view of the response, so it keeps the data of all requested vertices in memory. It is safe for
// concurrent use.
type VertexData struct {
	Vertex Vertex

	page *vertexPage
	row  int
}

// Count returns the number of edges in the list Counts[i].
func (d VertexData) Count(i int) int64 { return d.page.counts[i].At(d.row) }

// Metric returns the value of Metrics[i].
func (d VertexData) Metric(i int) int64 { return d.page.metrics[i].At(d.row) }

// MetricWindow returns the sum of MetricWindows[i].
func (d VertexData) MetricWindow(i int) WindowSum {
	periods := fromPeriodRange(d.page.windows[i].Range)
	return WindowSum{Value: d.page.dense.Windows(i).At(d.row), Range: periods}
}

// ViewerHas reports whether the viewer has an edge of the type ViewerEdges[i] to the vertex.
func (d VertexData) ViewerHas(i int) bool { return d.page.exists[i].Has(d.row) }

// ViewerEdge returns the details of the viewer's edge of the type ViewerEdges[i]. They are zero if there is no such
// edge, or if the query did not set IncludeDetails.
func (d VertexData) ViewerEdge(i int) EdgeDetails {
	if !d.ViewerHas(i) || !d.page.dense.Shape().Details {
		return EdgeDetails{}
	}

	column := d.page.dense.Details(i)
	micros, message := column.At(d.row)
	if len(message) == 0 {
		return EdgeDetails{Time: fromMicros(micros)}
	}

	at, _ := slices.BinarySearchFunc(d.page.edges, d.page.cell(i, d.row), func(e pageEdge, cell int) int {
		return cmp.Compare(e.cell, cell)
	})
	e := d.page.edges[at].details
	return EdgeDetails{fromMicros(micros), e.Properties, e.Labels, fromMicros(e.ExpireAt)}
}

// TopLabels iterates over the labels that TopLabels[i] selects, and their counts. They are ordered by descending
// count, and then by label.
func (d VertexData) TopLabels(i int) iter.Seq2[string, int64] {
	c := &d.page.labels[i]
	return func(yield func(string, int64) bool) {
		for pair, end := c.Row(d.row); pair < end; pair++ {
			if name, count := c.Pair(pair); !yield(c.names[name], int64(count)) {
				return
			}
		}
	}
}

// OtherLabels returns the sum of the counts of the labels that TopLabels(i) omits.
func (d VertexData) OtherLabels(i int) int64 { return int64(d.page.labels[i].Other(d.row)) }

// NewestNeighbors returns the vertices that NewestNeighbors[i] selects, newest first.
func (d VertexData) NewestNeighbors(i int) []Vertex {
	return convert(d.page.neighbors[i].Values[d.row].Vertices, fromVertex)
}

// EdgeDetails holds the fields of an [Edge] other than its type and vertices.
type EdgeDetails struct {
	Time       time.Time
	Properties map[string]string
	Labels     []string
	ExpireAt   time.Time
}

// A vertexPage is a valid response to GetVertices. Its numbers are read in place.
type vertexPage struct {
	dense           pb.DensePage
	counts, metrics []pb.DenseCells
	exists          []pb.DenseBits // has the ViewerEdges even of an anonymous viewer
	labels          []labelColumn
	edges           []pageEdge // the viewer's edges that have more details than a time, by ascending cell
	windows         []*pb.WindowColumn
	neighbors       []*pb.NeighborsColumn
}

type labelColumn struct {
	pb.DenseLabels
	names []string
}

type pageEdge struct {
	cell    int
	details *pb.EdgeDetails
}

var errNoDensePage = errors.New("liana: the server is too old for this client's GetVertices; upgrade the servers first")

// newVertexPage checks a response. The result refers to its fields, but not to the message.
func newVertexPage(req *pb.GetVerticesRequest, resp *pb.GetVerticesResponse) (*vertexPage, error) {
	if len(resp.Dense) == 0 {
		return nil, errNoDensePage
	}

	shape := req.DenseShape()
	lacksRows := func(c *pb.NeighborsColumn) bool { return len(c.Values) != shape.Rows }
	if len(resp.MetricWindows) != shape.Windows || len(resp.NewestNeighbors) != len(req.NewestNeighbors) ||
		slices.ContainsFunc(resp.NewestNeighbors, lacksRows) {
		return nil, errMalformed
	}

	p := &vertexPage{windows: resp.MetricWindows, neighbors: resp.NewestNeighbors}
	var err error
	if p.dense, err = pb.ParseDense(resp.Dense, shape); err != nil {
		return nil, fmt.Errorf("liana: %w", err)
	}

	p.counts = columns(shape.Counts, p.dense.Counts)
	p.metrics = columns(shape.Metrics, p.dense.Metrics)
	p.exists = columns(shape.ViewerEdges, p.dense.Edges)
	p.labels = columns(shape.TopLabels, func(i int) labelColumn {
		labels := p.dense.Labels(i)
		return labelColumn{labels, labelNames(&labels)}
	})

	for column := 0; shape.Details && column < shape.ViewerEdges; column++ {
		if err := p.decodeEdges(column); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// columns locates n columns of one kind, so that reading a cell takes only an index.
func columns[C any](n int, column func(int) C) []C {
	all := make([]C, n)
	for i := range all {
		all[i] = column(i)
	}
	return all
}

// labelNames returns the names of a column as strings that share their memory.
func labelNames(column *pb.DenseLabels) []string {
	count, size := 0, 0
	for _, name := range column.Names() {
		count++
		size += len(name)
	}

	names := make([]string, count)
	var all strings.Builder
	all.Grow(size)
	for i, name := range column.Names() {
		start := all.Len()
		all.Write(name)
		names[i] = all.String()[start:]
	}
	return names
}

// decodeEdges adds a column to p.edges. That cannot be left to VertexData.ViewerEdge, which has no way to fail.
func (p *vertexPage) decodeEdges(column int) error {
	exists, details := p.exists[column], p.dense.Details(column)
	for row := range p.dense.Shape().Rows {
		if !exists.Has(row) {
			continue
		}
		_, message := details.At(row)
		if len(message) == 0 {
			continue
		}

		e := pageEdge{cell: p.cell(column, row), details: new(pb.EdgeDetails)}
		if err := protocodec.Unmarshal(message, e.details); err != nil {
			return fmt.Errorf("liana: cannot decode the details of an edge: %w", err)
		}
		p.edges = append(p.edges, e)
	}
	return nil
}

func (p *vertexPage) cell(column, row int) int { return column*p.dense.Shape().Rows + row }
