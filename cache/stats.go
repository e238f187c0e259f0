package cache

import "sync/atomic"

// Stats count what became of the queries of a Reader.
type Stats struct {
	Hits         atomic.Uint64 // by an entry
	StorageReads atomic.Uint64 // storage was asked
	Linearizable atomic.Uint64 // caches were passed by, as asked
	// Reasons for asking storage. A query that could have been answered by a
	// window or a chunk may count twice.
	FreshnessUnknown atomic.Uint64 // no leader was heard within the bound, or the token forbids caches
	NotCovered       atomic.Uint64 // there was an entry, and it could not tell
}
