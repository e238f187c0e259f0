// Package counter implements the counters of a shard's state machine: 64-bit integers with bounds
// and expiry. Every write by a client is an [Edit].
//
// The package is deterministic and takes the time as an argument. The shard's apply goroutine owns
// a [State], which buffers changes until [State.WriteBatch], so many increments of one counter cost
// a single write. Other goroutines read rows with [ParseRow], and see buffered changes through an
// [Overlay].
//
// Expired counters are never visible, whether or not they have been removed.
// [State.Sweep] frees their space. If it falls behind, each write also removes a few of them.
//
// # Counter rows
//
// The caller chooses the key. A row has up to 64 fields: the metrics of a vertex, or the single
// value of a free-form key. Sizes in bytes are in brackets, and integers are big-endian.
//
//	[8n] signed values; an absent field is 0
//	[8e] expiry times of the e expiring fields, in field order, in microseconds
//	[p]  presence bitmap: field i is bit i%8 of byte i/8, and p = ⌈n/8⌉
//	[p]  expiry bitmap, only if e > 0
//	[1]  n, from 1 to 64; field n-1 is present
//	[1]  version: 1 if e = 0, otherwise 2
//
// Fields from n on are absent, so adding a metric rewrites no rows. Empty rows are deleted. The
// encoding is canonical, so rows can be compared bytewise across replicas.
//
// # Expiry
//
// Each counter with an expiry time has an entry in its slot's expiry queue (see package expiry). The
// name of the entry is: field [1] | row key.
package counter
