package snapshot

import (
	"bytes"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// MaxStubs limits the stubs of a query, so that their edges fit in one page.
const MaxStubs = 1000

// readHiddenVertices exports the vertices that are hidden or being hidden, until the output page is full. It seeks
// past all rows other than marks.
func (x *exporter) readHiddenVertices(from ExportCursor) error {
	for ok := x.rows.SeekGE(append(bytes.Clone(from.Row), 0)); ok; {
		key := x.rows.Key()
		v, isMark := codec.ParseMarkKey(key)
		if !isMark {
			slot := ExportCursor{Row: key}.Slot()
			if bytes.Compare(key, codec.MarkPrefix(slot)) >= 0 {
				slot++
			}
			ok = x.rows.SeekGE(codec.MarkPrefix(slot))
			continue
		}

		if x.full() {
			return nil
		}
		x.out.Next.Row = append(x.out.Next.Row[:0], key...)
		if err := x.readMark(v); err != nil {
			return fmt.Errorf("read the state of vertex %v: %w", v, err)
		}
		ok = x.rows.Next()
	}

	x.out.Done = true
	return x.rows.Error()
}

// readMark exports v, whose mark is the current row, if it is hidden.
func (x *exporter) readMark(v graph.Vertex) error {
	row, err := x.rows.Value()
	if err != nil {
		return err
	}
	mark, err := codec.DecodeMark(row)
	if err != nil {
		return err
	}

	x.size += 64 + len(mark.Caller)
	if mark.State.HidesEdges() {
		x.out.Hidden = append(x.out.Hidden, mark.Describe(v))
	}
	return nil
}

// readStubs exports the forward edges that the query names. It omits an edge that has been deleted.
func (x *exporter) readStubs() error {
	for _, stub := range x.q.Stubs {
		// The edge is visible if the other shard has yet to learn that it was unhidden.
		for _, dir := range []graph.Direction{graph.HiddenOut, graph.Out} {
			if err := x.readEdge(graph.ListKey{Vertex: stub.Src, Type: stub.Type, Dir: dir}, stub.Dst); err != nil {
				return err
			}
		}
	}

	x.out.Done = true
	return nil
}

// readEdge exports the edge to neighbor in l, if there is one.
func (x *exporter) readEdge(l graph.ListKey, neighbor uint64) error {
	def, ok := x.snapshot.schema.EdgeTypeByID(l.Type)
	if !ok {
		return kv.Corruptionf("list %v has an unknown edge type", l)
	}

	head := codec.AppendHeadKey(nil, l)
	if !x.rows.SeekGE(head) || !bytes.Equal(x.rows.Key(), head) {
		return x.rows.Error()
	}
	list, err := x.openList(l)
	if err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}

	e, found, err := list.Get(neighbor)
	if err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}
	if found {
		x.addEdge(def, l, e)
	}
	return nil
}
