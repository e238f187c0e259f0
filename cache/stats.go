package cache

import "sync/atomic"

// Stats counts a Reader's queries by how they were served.
type Stats struct {
	Hits         atomic.Uint64 // queries served from an entry that was already cached
	Loads        atomic.Uint64 // queries served from an entry that they had to load from storage
	StorageReads atomic.Uint64 // queries that fell back to storage
	Linearizable atomic.Uint64 // linearizable queries, which skip the cache; counted by the caller
	// The following fields count misses by reason. A query that tries two entries may be counted twice.
	FreshnessUnknown atomic.Uint64 // the slot had no recent poll, or only storage can honor the token
	NotCovered       atomic.Uint64 // the entry did not contain the requested data

	// Pages counts whole batches of lookups, such as feed pages, by the slowest tier that they needed.
	Pages [numOrigins]atomic.Uint64
}
