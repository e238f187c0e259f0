package lianav1

import (
	"encoding/binary"
	"errors"
	"iter"
)

// Sizes in the format that the field GetVerticesResponse.dense describes.
const (
	narrowCellBytes = 4
	wideCellBytes   = 8
	positionBytes   = 4
	timeBytes       = 8
)

var errMalformedPage = errors.New("the dense page is malformed or does not match its request")

// A DenseShape is what a reader must know about the request of a dense page.
type DenseShape struct {
	Rows                     int
	Counts, Metrics, Windows int
	ViewerEdges, TopLabels   int
	Details                  bool
}

// DenseShape returns the shape of the response to x.
func (x *GetVerticesRequest) DenseShape() DenseShape {
	return DenseShape{
		Rows:        x.GetVertices().Len(),
		Counts:      len(x.GetCounts()),
		Metrics:     len(x.GetMetrics()),
		Windows:     len(x.GetMetricWindows()),
		ViewerEdges: len(x.GetViewerEdges()),
		TopLabels:   len(x.GetTopLabels()),
		Details:     x.GetIncludeDetails(),
	}
}

// ValueColumns returns the number of columns that have a cell for each row.
func (s DenseShape) ValueColumns() int { return s.Counts + s.Metrics + s.Windows }

// bitmapBytes returns the size of a column that has a bit for each row.
func bitmapBytes(rows int) int { return (rows + 7) / 8 }

// A DensePage reads the field GetVerticesResponse.dense in place, without allocating. Its methods panic if a column
// or a row is outside its shape.
type DensePage struct {
	shape   DenseShape
	values  DenseCells
	edges   []byte
	labels  []byte
	details []byte
}

// ParseDense checks all sizes, offsets and indexes of a dense page. The result refers to data.
func ParseDense(data []byte, shape DenseShape) (DensePage, error) {
	if len(data) == 0 {
		return DensePage{}, errMalformedPage
	}
	if data[0] != narrowCellBytes && data[0] != wideCellBytes {
		return DensePage{}, errMalformedPage
	}

	in := denseDecoder{rest: data[1:], wide: data[0] == wideCellBytes}
	p := DensePage{shape: shape}
	p.values = in.cells(int64(shape.ValueColumns() * shape.Rows))
	p.edges = in.bytes(int64(shape.ViewerEdges * bitmapBytes(shape.Rows)))

	p.labels = in.rest
	for range shape.TopLabels {
		if labels := in.labels(shape.Rows); in.failed || !labels.isValid() {
			return DensePage{}, errMalformedPage
		}
	}

	p.details = in.rest
	for column := 0; shape.Details && column < shape.ViewerEdges; column++ {
		if details := in.details(shape.Rows); in.failed || !details.matches(p.Edges(column)) {
			return DensePage{}, errMalformedPage
		}
	}

	if in.failed || len(in.rest) > 0 {
		return DensePage{}, errMalformedPage
	}
	return p, nil
}

// Shape returns the shape that was passed to ParseDense.
func (p *DensePage) Shape() DenseShape { return p.shape }

// Counts returns a column of edge counts.
func (p *DensePage) Counts(column int) DenseCells { return p.valueColumn(column) }

// Metrics returns a column of metrics.
func (p *DensePage) Metrics(column int) DenseCells { return p.valueColumn(p.shape.Counts + column) }

// Windows returns a column of the sums of a metric's window.
func (p *DensePage) Windows(column int) DenseCells {
	return p.valueColumn(p.shape.Counts + p.shape.Metrics + column)
}

func (p *DensePage) valueColumn(column int) DenseCells {
	size := p.shape.Rows * cellBytes(p.values.wide)
	return DenseCells{data: p.values.data[column*size:][:size], wide: p.values.wide}
}

// Edges returns a column of the viewer's edges.
func (p *DensePage) Edges(column int) DenseBits {
	size := bitmapBytes(p.shape.Rows)
	return p.edges[column*size:][:size]
}

// Labels returns a column of top labels. It skips the earlier columns, so call it once for all rows.
func (p *DensePage) Labels(column int) (labels DenseLabels) {
	in := denseDecoder{rest: p.labels, wide: p.values.wide}
	for range column + 1 {
		labels = in.labels(p.shape.Rows)
	}
	return labels
}

// Details returns the details of a column of the viewer's edges, if the shape has them. It skips the earlier columns,
// so call it once for all rows.
func (p *DensePage) Details(column int) (details DenseDetails) {
	in := denseDecoder{rest: p.details}
	for range column + 1 {
		details = in.details(p.shape.Rows)
	}
	return details
}

// DenseCells is an array of numbers in a dense page.
type DenseCells struct {
	data []byte
	wide bool
}

func cellBytes(wide bool) int {
	if wide {
		return wideCellBytes
	}
	return narrowCellBytes
}

// Len returns the number of cells.
func (c DenseCells) Len() int { return len(c.data) / cellBytes(c.wide) }

// At returns the value of a cell.
func (c DenseCells) At(i int) int64 {
	if c.wide {
		return int64(binary.LittleEndian.Uint64(c.data[i*wideCellBytes:]))
	}
	return int64(binary.LittleEndian.Uint32(c.data[i*narrowCellBytes:]))
}

// DenseBits has a bit for each row of a dense page.
type DenseBits []byte

// Has reports whether the bit of a row is set.
func (b DenseBits) Has(row int) bool { return b[row>>3]&(1<<(row&7)) != 0 }

// Set sets the bit of a row.
func (b DenseBits) Set(row int) { b[row>>3] |= 1 << (row & 7) }

// DenseLabels is a column of top labels in a dense page.
type DenseLabels struct {
	names                 []byte
	offsets, other, pairs DenseCells
}

// Names returns the index and the text of each label. Some of them may occur in no row.
func (l *DenseLabels) Names() iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		for i, rest := 0, l.names; len(rest) > 0; i++ {
			end := 1 + int(rest[0])
			if !yield(i, rest[1:end]) {
				return
			}
			rest = rest[end:]
		}
	}
}

// NumPairs returns the number of labels in all rows together.
func (l *DenseLabels) NumPairs() int { return l.pairs.Len() / 2 }

// Row returns the range of the pairs of a row. They are ordered by descending count, and then by label.
func (l *DenseLabels) Row(row int) (start, end int) {
	return int(l.offsets.At(row)), int(l.offsets.At(row + 1))
}

// Pair returns the index in Names of a pair's label, and the number of edges that have it.
func (l *DenseLabels) Pair(i int) (name int, count uint64) {
	return int(l.pairs.At(2 * i)), uint64(l.pairs.At(2*i + 1))
}

// Other returns the sum of the counts of the labels that have no pair in a row.
func (l *DenseLabels) Other(row int) uint64 { return uint64(l.other.At(row)) }

func (l *DenseLabels) isValid() bool {
	names, end := int64(0), 0
	for ; end < len(l.names); names++ {
		end += 1 + int(l.names[end])
	}
	if end != len(l.names) || l.offsets.At(0) != 0 {
		return false
	}

	for row := range l.other.Len() {
		if l.offsets.At(row) > l.offsets.At(row+1) {
			return false
		}
	}
	for i := range l.NumPairs() {
		if name := l.pairs.At(2 * i); name < 0 || name >= names {
			return false
		}
	}
	return true
}

// DenseDetails holds the details of a column of the viewer's edges in a dense page.
type DenseDetails struct {
	positions DenseCells
	data      []byte
}

// At returns the time of the edge of a row, and an encoded EdgeDetails with its other fields, which is often empty.
// ParseDense has not checked that message. Both results are zero if the row has no edge.
func (d *DenseDetails) At(row int) (time int64, message []byte) {
	edge := d.data[d.positions.At(row):d.positions.At(row+1)]
	if len(edge) == 0 {
		return 0, nil
	}
	return int64(binary.LittleEndian.Uint64(edge)), edge[timeBytes:]
}

// matches reports whether the positions are in order, and exactly the rows that have an edge have details.
func (d *DenseDetails) matches(edges DenseBits) bool {
	for row := range d.positions.Len() - 1 {
		size := d.positions.At(row+1) - d.positions.At(row)
		isValid := size == 0
		if edges.Has(row) {
			isValid = size >= timeBytes
		}
		if !isValid {
			return false
		}
	}
	return d.positions.At(0) == 0
}

// A denseDecoder divides a dense page into its sections. Its results are meaningless once it has failed.
type denseDecoder struct {
	rest   []byte
	wide   bool
	failed bool
}

func (in *denseDecoder) bytes(n int64) []byte {
	if n < 0 || n > int64(len(in.rest)) {
		in.failed = true
		return nil
	}

	b := in.rest[:n:n]
	in.rest = in.rest[n:]
	return b
}

func (in *denseDecoder) cells(n int64) DenseCells {
	return DenseCells{data: in.bytes(n * int64(cellBytes(in.wide))), wide: in.wide}
}

// last returns the last of some cells, which counts elements that follow. It is small enough to be multiplied by
// their size.
func (in *denseDecoder) last(c DenseCells) int64 {
	if in.failed {
		return 0
	}

	n := c.At(c.Len() - 1)
	in.failed = n < 0 || n > int64(len(in.rest))
	return n
}

func (in *denseDecoder) positions(n int) DenseCells {
	return DenseCells{data: in.bytes(int64(n * positionBytes))}
}

func (in *denseDecoder) labels(rows int) (l DenseLabels) {
	l.names = in.bytes(in.last(in.positions(1)))
	l.offsets = in.cells(int64(rows + 1))
	l.other = in.cells(int64(rows))
	l.pairs = in.cells(2 * in.last(l.offsets))
	return l
}

func (in *denseDecoder) details(rows int) (d DenseDetails) {
	d.positions = in.positions(rows + 1)
	d.data = in.bytes(in.last(d.positions))
	return d
}
