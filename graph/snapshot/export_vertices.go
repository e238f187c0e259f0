package snapshot

import (
	"bytes"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// ExportedValue is a metric of a vertex if Metric is not 0, and otherwise the length of one of its lists.
type ExportedValue struct {
	ID     uint64
	Type   graph.EdgeType
	Dir    graph.Direction
	Label  string // if not empty, Value counts only the edges that have it
	Metric graph.Metric
	Value  int64
}

// readVertices exports the values of the vertices of one type, until the output page is full. It seeks past
// other vertex types and past the B-tree pages of a list, so it reads at most two rows of any list, plus
// the path to each selected label in its label index.
func (x *exporter) readVertices(from ExportCursor) error {
	ok := x.rows.SeekGE(from.Row)
	if ok && bytes.Equal(x.rows.Key(), from.Row) {
		ok = x.rows.Next()
	}

	types := []graph.VertexType{x.q.Vertices}
	for n := 0; ok; n++ {
		if x.full() || n == maxPageRows {
			return nil
		}

		x.out.Next.Row = append(x.out.Next.Row[:0], x.rows.Key()...)
		key := x.out.Next.Row
		if codec.SkipToTypes(key, types) == nil {
			if err := x.readValues(key); err != nil {
				return err
			}
		}
		ok = x.advance(key, types)
	}

	x.out.Done = true
	return x.rows.Error()
}

// readValues exports the current row if it holds metrics, or is the head of a list of visible edges.
func (x *exporter) readValues(key []byte) error {
	if codec.IsCounterKey(key) {
		return x.readCounters(key, x.addMetric)
	}

	l, page, isList := codec.ParseListKey(key)
	isVisible := l.Dir == graph.Out || l.Dir == graph.In
	if !isList || len(page) > 0 || !isVisible || !x.selects(l.Type) {
		return nil
	}

	if err := x.readLengths(l); err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}
	return nil
}

// readLengths exports the length and the selected counts by label of list l, whose head must be the current row.
func (x *exporter) readLengths(l graph.ListKey) error {
	head, err := x.rows.Value()
	if err != nil {
		return err
	}
	length, err := edgelist.DecodeCount(head)
	if err != nil {
		return err
	}

	x.out.Values = append(x.out.Values, ExportedValue{ID: l.Vertex.ID, Type: l.Type, Dir: l.Dir, Value: int64(length)})
	x.size += 32

	var list *edgelist.List
	for _, v := range x.q.Labeled {
		if v.Type != l.Type || v.Dir != l.Dir {
			continue
		}
		if list == nil {
			if list, err = x.openList(l); err != nil {
				return err
			}
		}

		labeled, err := list.WithLabel(v.Label)
		if err != nil {
			return err
		}
		v.ID = l.Vertex.ID
		v.Value = int64(labeled.Count())
		x.out.Values = append(x.out.Values, v)
		x.size += 32 + len(v.Label)
	}
	return nil
}

func (x *exporter) addMetric(c graph.CounterValue) {
	value := ExportedValue{ID: c.Counter.Vertex.ID, Metric: c.Counter.Metric, Value: c.Value}
	x.out.Values = append(x.out.Values, value)
}
