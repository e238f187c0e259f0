package graph

import "github.com/lianadb/liana/kv/counter"

// CounterEdit is one step on one counter: kv/counter says what the kinds and conditions do.
type CounterEdit struct {
	Counter    CounterRef
	Kind       counter.EditKind
	If         counter.Condition
	Value      int64
	ExpireAt   int64 // µs since 1970, of Put and Expire; 0: none. One that has come removes the counter.
	KeepExpiry bool  // of Put: leave the expiry as it is
}

// EditResult is the answer to one edit. Without Err the edit was applied, or held back as
// Edited says.
type EditResult struct {
	counter.EditResult
	// Pos is a position of the counter's slot that shows the edit; 0 of one that changed the
	// counter: it is not known.
	Pos uint64
	// Timeline is the timeline of Pos, or 0 if it is unknown.
	Timeline uint64
	Err      error
}
