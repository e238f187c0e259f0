package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// checkConditions returns a zero MutationEffect if all conditions hold. It reads only lists of f's source,
// so it sees an edge in the opposite direction once that edge's inverse has arrived.
func (ew *edgeWriter) checkConditions(f forwardEdge, conditions []graph.Condition) (codec.MutationEffect, error) {
	for i, c := range conditions {
		def, ok := ew.meta.schema.EdgeTypeByID(c.Type)
		if !ok {
			return effectOf(graph.Failed, nil)
		}

		exists, err := ew.connects(def, f, c.Reverse)
		if err != nil {
			return codec.MutationEffect{}, err
		}
		if exists == c.Absent {
			return codec.MutationEffect{Outcome: graph.RejectedCondition, Detail: int64(i)}, nil
		}
	}

	return codec.MutationEffect{}, nil
}

// connects reports whether an edge of type def leads from f's source to its destination, or back if reverse
// is true. Hidden edges count. Otherwise a write could pass while a job is unhiding the edge that forbids it.
func (ew *edgeWriter) connects(def *graph.EdgeTypeDef, f forwardEdge, reverse bool) (bool, error) {
	inverse := reverse
	if def.Symmetric {
		inverse = f.src > f.dst
	}
	visible := def.ForwardList(f.src)
	hidden := graph.HiddenOut
	if inverse {
		visible = def.InverseList(f.src)
		hidden = graph.HiddenIn
	}

	_, e, found, err := ew.lists.get(visible, f.dst)
	if err != nil {
		return false, err
	}
	if !found && ew.lists.mayHave(def.ID, hidden) {
		if _, e, found, err = ew.lists.get(visible.WithDir(hidden), f.dst); err != nil {
			return false, err
		}
		e = codec.DecodeEdge(hidden, e)
	}
	return found && !ew.isOverdue(e.ExpireAt()), nil
}

const (
	// maxRecentRecords limits how much of the change log isUnchanged reads.
	maxRecentRecords = 1 << 15
	recordsPerUnit   = 8 // of work
)

// recentChanges indexes the end of the change log, so that a batch reads it only once. It lasts for one
// command, because the work that is charged must not depend on when a replica was restarted.
type recentChanges struct {
	from graph.Position
	last map[listEntry]graph.Position // nil until the log is read
	// withHidden is true if the changes of hidden edges count too.
	withHidden bool
}

type listEntry struct {
	list     graph.ListKey
	neighbor uint64
}

func (r *recentChanges) reset() { r.last = nil }

func (r *recentChanges) add(list graph.ListKey, neighbor uint64, pos graph.Position) {
	if r.last != nil {
		r.last[listEntry{list, neighbor}] = pos
	}
}

func (r *recentChanges) addRow(row []byte) error {
	in := codec.ReadRow(row)
	for in.Next() {
		switch rec := &in.Rec; rec.Kind {
		case codec.RecAdd, codec.RecDelete, codec.RecUpdate:
			r.add(rec.List, rec.Neighbor, rec.Position)
		case codec.RecHide, codec.RecDeleteHidden:
			if r.withHidden {
				r.add(rec.List, rec.Neighbor, rec.Position)
			}
		}
	}
	return in.Err()
}

// isUnchanged reports whether the change log proves that f has no change at the position from or later.
func (ew *edgeWriter) isUnchanged(f forwardEdge, from graph.Position) (bool, error) {
	next := ew.log.pos + 1
	if from <= ew.log.trimmed || from > next || next-from > maxRecentRecords {
		return false, nil
	}
	if ew.recent.last == nil || from < ew.recent.from {
		ew.work.charge(scanWork + int(next-from)/recordsPerUnit)
		ew.recent = recentChanges{
			from:       from,
			last:       map[listEntry]graph.Position{},
			withHidden: ew.meta.featureLevel >= hiddenAddsLevel,
		}
		if err := ew.log.forEachRow(from, ew.recent.addRow); err != nil {
			return false, err
		}
	}
	return ew.recent.last[listEntry{f.list(), f.dst}] < from, nil
}
