package lianav1

import (
	"encoding/binary"
	"math"
	"slices"
)

// A DenseTable collects the contents of a dense page, and then encodes them. It reuses its memory for the next page.
type DenseTable struct {
	shape   DenseShape
	values  []int64
	edges   []byte
	labels  []DenseLabelsBuilder
	details []byte
}

// Reset starts a page in which all values are zero and the viewer has no edges. The caller must add every row of each
// column of labels, and call AddDetails for each column of edges if the shape has details.
func (t *DenseTable) Reset(shape DenseShape) {
	t.shape = shape
	t.values = append(t.values[:0], make([]int64, shape.ValueColumns()*shape.Rows)...)
	t.edges = append(t.edges[:0], make([]byte, shape.ViewerEdges*bitmapBytes(shape.Rows))...)
	t.details = t.details[:0]

	t.labels = slices.Grow(t.labels[:0], shape.TopLabels)[:shape.TopLabels]
	for i := range t.labels {
		t.labels[i].reset()
	}
}

// Values returns the cells of a column, for the caller to set. The counts come first, then the metrics, and then their
// windows.
func (t *DenseTable) Values(column int) []int64 { return t.values[column*t.shape.Rows:][:t.shape.Rows] }

// Edges returns the bits of a column of the viewer's edges, for the caller to set.
func (t *DenseTable) Edges(column int) DenseBits {
	size := bitmapBytes(t.shape.Rows)
	return t.edges[column*size:][:size]
}

// Labels returns a column of top labels.
func (t *DenseTable) Labels(column int) *DenseLabelsBuilder { return &t.labels[column] }

// AddDetails adds the details of a column whose bits are set. The columns must be added in order. It calls details for
// each row that has an edge, which returns the edge's time, and appends an EdgeDetails without the time to buf.
func (t *DenseTable) AddDetails(column int, details func(row int, buf []byte) (int64, []byte, error)) error {
	positions := len(t.details)
	buf := append(t.details, make([]byte, (t.shape.Rows+1)*positionBytes)...)
	start := len(buf)

	edges := t.Edges(column)
	for row := range t.shape.Rows {
		if edges.Has(row) {
			time, extended, err := details(row, binary.LittleEndian.AppendUint64(buf, 0))
			if err != nil {
				return err
			}
			binary.LittleEndian.PutUint64(extended[len(buf):], uint64(time))
			buf = extended
		}
		binary.LittleEndian.PutUint32(buf[positions+(row+1)*positionBytes:], uint32(len(buf)-start))
	}

	t.details = buf
	return nil
}

// Append appends the encoded page to buf.
func (t *DenseTable) Append(buf []byte) []byte {
	// Nearly all pages fit in narrow cells, so it is cheaper to try those than to inspect the values first.
	out := denseEncoder{buf: buf}
	t.encode(&out)
	if out.union > math.MaxUint32 {
		out = denseEncoder{buf: out.buf[:len(buf)], wide: true}
		t.encode(&out)
	}
	return out.buf
}

func (t *DenseTable) encode(out *denseEncoder) {
	out.buf = append(out.buf, byte(cellBytes(out.wide)))
	out.cells(t.values)
	out.buf = append(out.buf, t.edges...)

	for i := range t.labels {
		l := &t.labels[i]
		out.buf = binary.LittleEndian.AppendUint32(out.buf, uint32(len(l.names)))
		out.buf = append(out.buf, l.names...)
		out.cells(l.offsets)
		out.cells(l.other)
		out.cells(l.pairs)
	}
	out.buf = append(out.buf, t.details...)
}

type denseEncoder struct {
	buf   []byte
	wide  bool
	union uint64 // has each bit that is set in the value of a narrow cell
}

func (out *denseEncoder) cells(values []int64) {
	buf := slices.Grow(out.buf, len(values)*cellBytes(out.wide))
	if out.wide {
		for _, v := range values {
			buf = binary.LittleEndian.AppendUint64(buf, uint64(v))
		}
		out.buf = buf
		return
	}

	union := out.union
	for _, v := range values {
		buf = binary.LittleEndian.AppendUint32(buf, uint32(v))
		union |= uint64(v)
	}
	out.buf, out.union = buf, union
}

// A DenseLabelsBuilder builds a column of top labels, one row after another.
type DenseLabelsBuilder struct {
	names                 []byte
	offsets, other, pairs []int64
}

func (b *DenseLabelsBuilder) reset() {
	b.names = b.names[:0]
	b.offsets = append(b.offsets[:0], 0)
	b.other = b.other[:0]
	b.pairs = b.pairs[:0]
}

// AddName adds a label of at most 255 bytes. The labels are numbered from 0.
func (b *DenseLabelsBuilder) AddName(label string) {
	b.names = append(append(b.names, byte(len(label))), label...)
}

// AddPair adds the count of a label to the current row.
func (b *DenseLabelsBuilder) AddPair(name int, count uint64) {
	b.pairs = append(b.pairs, int64(name), int64(count))
}

// EndRow completes the current row. other is the sum of the counts of its labels that have no pair.
func (b *DenseLabelsBuilder) EndRow(other uint64) {
	b.offsets = append(b.offsets, int64(len(b.pairs)/2))
	b.other = append(b.other, int64(other))
}
