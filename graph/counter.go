package graph

import (
	"fmt"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// CounterRef identifies a counter, by Key if it is set, and otherwise by Vertex and Metric.
type CounterRef struct {
	Vertex Vertex
	Metric Metric
	Key    string
}

// Slot returns the slot that stores the counter.
func (c *CounterRef) Slot() Slot {
	if c.Key != "" {
		return SlotOfKey(c.Key)
	}
	return SlotOf(c.Vertex)
}

// CounterValue is the result of reading a counter. ExpireAt is in Unix microseconds, or 0 for
// never.
type CounterValue struct {
	Counter  CounterRef
	Value    int64
	Exists   bool
	ExpireAt int64
}

// CounterEdit is a write of one counter, or a read that is ordered with the writes around it. Its
// first fields are described at counter.Edit.
type CounterEdit struct {
	Counter          CounterRef
	Value            int64
	ExpireAt         int64
	Bounds           counter.Bounds // enforced in addition to the bounds of the metric
	Kind             counter.EditKind
	If               counter.Condition
	KeepExpiry       bool
	RejectPastExpiry bool
	Single           bool // as in Mutation

	// ID, if set, makes a retry return the original result. Each edit of a call may have any ID.
	ID WriteID
	// Quota, if non-nil, is charged Value when the edit is applied. It requires the kind Add.
	Quota *Quota
	// Receipt, if not empty, is stored with the counter when the edit is applied. A later edit of the
	// counter with the same Receipt fails with ErrConditionFailed. Unlike an ID, it does not expire.
	Receipt string
}

// MaxReceipt is the maximum length of CounterEdit.Receipt in bytes.
const MaxReceipt = 64

// EditResult is the result of a CounterEdit. If Err is nil, the embedded result says whether the
// edit took effect.
type EditResult struct {
	counter.EditResult
	// Position locates the edit in the shard's change log, or 0 if unknown. A replica that has reached
	// Position has applied the edit.
	Position Position
	// Timeline is the one that Position belongs to, or 0 if unknown. Restoring a
	// backup starts a new history.
	Timeline Timeline
	Err      error
}

// EditsToken returns a consistency token that covers the results of es, or nil if no shard applied
// or rejected any of them.
func EditsToken(es []CounterEdit, results []EditResult) (*Token, error) {
	var t *Token
	for i := range results {
		r := &results[i]
		if r.Timeline == 0 {
			continue
		}
		if t == nil {
			t = &Token{Timeline: r.Timeline}
		}
		if r.Timeline != t.Timeline {
			return nil, fmt.Errorf("the cluster was restored from a backup during the request: %w",
				kv.ErrOutcomeUnknown)
		}
		t.Observe(es[i].Counter.Slot(), r.Position)
	}
	return t, nil
}
