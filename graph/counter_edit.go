package graph

import "github.com/lianadb/liana/kv/counter"

// CounterEdit is a conditional operation on a counter. Package counter defines the kinds and
// conditions.
type CounterEdit struct {
	Counter    CounterRef
	Kind       counter.EditKind
	If         counter.Condition
	Value      int64
	ExpireAt   int64 // for Put and Expire, in Unix microseconds; 0 is never, and a past time deletes
	KeepExpiry bool  // for Put, retains the current expiry time
}

// EditResult is the result of a CounterEdit. If Err is nil, the embedded result says whether the
// edit took effect.
type EditResult struct {
	counter.EditResult
	// Pos is a position of the counter's slot at which the edit is visible, or 0 if it is unknown.
	Pos uint64
	// Timeline is the timeline of Pos, or 0 if it is unknown.
	Timeline uint64
	Err      error
}
