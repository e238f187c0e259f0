package lianav1

import (
	"fmt"

	"google.golang.org/protobuf/proto"
)

// Expand moves the contents of x.Dense to the other fields, so that x becomes the response to a request that has the
// given shape and does not set dense. It leaves the token alone, and does not retain the memory of x.Dense.
func (x *GetVerticesResponse) Expand(shape DenseShape) error {
	p, err := ParseDense(x.Dense, shape)
	if err != nil {
		return err
	}
	if len(x.MetricWindows) != shape.Windows {
		return errMalformedPage
	}
	x.Dense = nil

	// All columns share one allocation.
	values := make([]int64, p.values.Len())
	for i := range values {
		values[i] = p.values.At(i)
	}
	nextColumn := func() (column []int64) {
		column, values = values[:shape.Rows:shape.Rows], values[shape.Rows:]
		return column
	}

	x.Counts = make([]*ValueColumn, shape.Counts)
	for i := range x.Counts {
		x.Counts[i] = &ValueColumn{Values: nextColumn()}
	}
	x.Metrics = make([]*ValueColumn, shape.Metrics)
	for i := range x.Metrics {
		x.Metrics[i] = &ValueColumn{Values: nextColumn()}
	}
	for _, column := range x.MetricWindows {
		column.Values = nextColumn()
	}

	x.TopLabels = make([]*LabelsColumn, shape.TopLabels)
	for i := range x.TopLabels {
		labels := p.Labels(i)
		x.TopLabels[i] = labels.expand()
	}

	x.ViewerEdges = make([]*ViewerEdgeColumn, shape.ViewerEdges)
	for i := range x.ViewerEdges {
		if x.ViewerEdges[i], err = p.expandEdges(i); err != nil {
			return err
		}
	}
	return nil
}

// expand returns a column that has only the labels that are used, in the order of their first use.
func (l *DenseLabels) expand() *LabelsColumn {
	out := &LabelsColumn{
		Offsets:      make([]uint32, l.offsets.Len()),
		Other:        make([]uint64, l.other.Len()),
		LabelIndexes: make([]uint32, l.NumPairs()),
		Counts:       make([]uint64, l.NumPairs()),
	}
	for row := range out.Other {
		out.Offsets[row+1] = uint32(l.offsets.At(row + 1))
		out.Other[row] = l.Other(row)
	}

	type name struct {
		text   []byte
		number uint32 // the index in out.Labels plus 1, or 0 if it has none yet
	}
	var names []name
	for _, text := range l.Names() {
		names = append(names, name{text: text})
	}

	for i := range out.Counts {
		index, count := l.Pair(i)
		n := &names[index]
		if n.number == 0 {
			out.Labels = append(out.Labels, string(n.text))
			n.number = uint32(len(out.Labels))
		}
		out.LabelIndexes[i] = n.number - 1
		out.Counts[i] = count
	}
	return out
}

func (p *DensePage) expandEdges(column int) (*ViewerEdgeColumn, error) {
	out := &ViewerEdgeColumn{Exists: make([]bool, p.shape.Rows)}
	edges := p.Edges(column)
	for row := range out.Exists {
		out.Exists[row] = edges.Has(row)
	}
	if !p.shape.Details {
		return out, nil
	}

	details := p.Details(column)
	for row, exists := range out.Exists {
		if !exists {
			continue
		}

		time, message := details.At(row)
		edge := new(EdgeDetails)
		if len(message) > 0 { // Most edges have only a time.
			if err := proto.Unmarshal(message, edge); err != nil {
				return nil, fmt.Errorf("%w: %w", errMalformedPage, err)
			}
		}
		edge.Time = time
		out.Details = append(out.Details, edge)
	}
	return out, nil
}
