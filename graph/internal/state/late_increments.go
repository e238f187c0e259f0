package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/counter"
)

// The deletion of a vertex defeats every increment of its metrics whose time is not after the start of that deletion.
// A replayed stream would otherwise bring the metrics back, because their receipts were deleted with them.
//
// Unlike a write of an edge, an increment is never too old, so a tombstone that expires would not do. The rule uses
// the codec.DeletionRow, which is permanent.

// lateIncrementsLevel is the feature level from which the rule in this file applies.
const lateIncrementsLevel = graph.DeletionRecordLevel

// mayPrecedeDeletion reports whether e must be compared with the last deletion of its vertex.
func mayPrecedeDeletion(e *graph.CounterEdit, level uint32) bool {
	return e.Kind == counter.Add && e.Time != 0 && level >= lateIncrementsLevel
}

// precedesDeletion reports whether the last deletion of its vertex defeats e.
func (cs *counterSet) precedesDeletion(e *graph.CounterEdit) (bool, error) {
	if !mayPrecedeDeletion(e, cs.meta.featureLevel) {
		return false, nil
	}

	cs.work.charge(seekWork)
	deletedAt, err := cs.marks.lastDeletion(cs.store, e.Counter.Vertex)
	return e.Time <= deletedAt && !cs.meta.isFromWrongClock(deletedAt), err
}

// skipIncrement returns the effect of an increment that changes nothing. It stores no receipt and uses no quota.
func (cs *counterSet) skipIncrement(e *graph.CounterEdit) (effect codec.EditEffect, _ error) {
	ref := cs.ref(&e.Counter)
	current, err := cs.state.Get(ref, cs.meta.clock.Now)
	if err != nil {
		return effect, err
	}

	effect.EditResult = counter.EditResult{Outcome: counter.Applied, Before: current, Value: current.Value}
	if e.Quota == nil {
		return effect, nil
	}

	period, err := cs.readQuota(ref, e.Quota)
	if err != nil {
		return effect, err
	}
	effect.Quota = period.status()
	return effect, nil
}
