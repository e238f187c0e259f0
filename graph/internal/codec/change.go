package codec

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// ForEachChange calls fn for each change in row with a position > after. The changes share
// memory with row, and fn must not retain the pointer. It skips the records that only the change
// archive, a repair or a ranking reads.
func ForEachChange(row []byte, after graph.Position, fn func(*graph.Change)) (err error) {
	r := ReadRow(row)
	var c graph.Change
	for r.Next() {
		k := r.Rec.Kind
		isInternal := k == RecState || k == RecPeriod || k == RecHide || k == RecDeleteHidden || k.isForRepair()
		if r.Rec.Position <= after || isInternal {
			continue
		}

		if c, err = changeOf(&r.Rec); err != nil {
			return err
		}
		c.CommitTime = r.CommitTime
		fn(&c)
	}
	return r.Err()
}

func changeOf(r *Record) (graph.Change, error) {
	c := graph.Change{Position: r.Position, Cause: r.Cause, List: r.List, Slot: graph.SlotOf(r.List.Vertex)}
	switch r.Kind {
	case RecAdd, RecDelete, RecUpdate:
		c.Kind = [...]graph.ChangeKind{
			RecAdd:    graph.EdgeAdded,
			RecDelete: graph.EdgeDeleted,
			RecUpdate: graph.EdgeUpdated,
		}[r.Kind]
		c.Edge = edgelist.Edge{Neighbor: r.Neighbor, Time: r.Time, Props: r.Props}
		c.OldTime = r.OldTime
		c.OldProps = r.OldProps
		if r.Kind == RecDelete {
			c.Edge.Props, c.OldProps = nil, r.Props
		}
		if len(r.OldLabels) > 0 {
			c.OldProps = r.OldLabels
		}

	case RecSync:
		c.Kind = graph.EdgeDeleted
		c.Cause = graph.CauseRepair
		c.Edge = edgelist.Edge{Neighbor: r.Neighbor, Time: r.Time}
		if r.Bits == SyncVisible {
			c.Kind = graph.EdgeUpdated
			c.Edge.Props = r.Props
			c.OldTime = r.Time
			c.OldProps = r.Props
		}

	case RecRepaired:
		c.Kind = graph.ListRepaired
		c.Edge = edgelist.Edge{Neighbor: r.Neighbor, Time: r.Time}

	case RecCounter:
		c.Kind = graph.CounterChanged
		c.Counter = r.Counter()
		c.Slot = c.Counter.Slot()
		c.Value = r.Value
		c.Delta = r.Delta
		c.Deleted = r.Deleted
		c.ExpireAt = r.ExpireAt

		wasOverflowed, isOverflowed := r.Overflowed()
		c.Withheld = r.Incomplete || isOverflowed
		if wasOverflowed {
			c.Delta = 0
		}

	case RecSplit:
		c.Kind = graph.SlotsMoved
		c.Child = r.SplitChild()
		c.Slot = r.SplitSlot()

	default:
		return c, kv.Corruptionf("change %d has unexpected record kind %d", r.Position, r.Kind)
	}
	return c, nil
}
