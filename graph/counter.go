package graph

import "github.com/lianadb/liana/kv/counter"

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

// Increment adds Delta to a counter, unless the new value would be outside [Min, Max].
type Increment struct {
	Counter        CounterRef
	Delta          int64
	Min, Max       int64 // Min applies only if HasMin is set, and Max only if HasMax is set
	HasMin, HasMax bool
	ExpireAt       int64  // Unix microseconds; 0 keeps the current expiry time
	Quota          *Quota // if non-nil, charged Delta when the increment is applied
}

// IncrResult is the result of one increment. If the increment would have crossed the counter's
// minimum or maximum, Changed is false and Value is the current value.
type IncrResult struct {
	Value   int64
	Changed bool
	Err     error
}

// CounterEdit is a conditional operation on a counter. Package counter defines the kinds and
// conditions.
type CounterEdit struct {
	Counter    CounterRef
	Kind       counter.EditKind
	If         counter.Condition
	Value      int64
	ExpireAt   int64 // for Put and Expire; Unix µs or 0 for never; a past time deletes the counter
	KeepExpiry bool  // for Put, retains the current expiry time
}

// EditResult is the result of a CounterEdit. If Err is nil, the embedded result says whether the
// edit took effect.
type EditResult struct {
	counter.EditResult
	// Pos is a sequence number in the shard's change log, or 0 if unknown. A replica that has reached
	// Pos has applied the edit.
	Pos uint64
	// Timeline is the ID of the cluster history that Pos belongs to, or 0 if unknown. Restoring a
	// backup starts a new history.
	Timeline uint64
	Err      error
}
