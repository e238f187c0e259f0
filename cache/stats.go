package cache

import "sync/atomic"

// Stats counts a Reader's queries by how they were served.
type Stats struct {
	Hits         atomic.Uint64 // served from an entry
	StorageReads atomic.Uint64 // fell back to storage
	Linearizable atomic.Uint64 // bypassed the Reader; incremented by its caller
	// Reasons for misses. A query that tries both a window and a chunk may be counted twice.
	FreshnessUnknown atomic.Uint64 // no recent poll, or the token requires storage
	NotCovered       atomic.Uint64 // the entry did not contain the requested data
}
