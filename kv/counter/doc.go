// Package counter implements the counters of a shard's state machine: 64-bit integers with bounds,
// expiry, quotas, and deduplication of retries by request ID.
//
// The package is deterministic and takes the time as an argument. The shard's apply goroutine owns
// a [State], which buffers changes until [State.WriteBatch], so many increments of one counter cost
// a single write. Other goroutines read rows with [ParseRow], and see buffered changes through an
// [Overlay].
//
// Expired counters and dedupe records are never visible, whether or not they have been removed.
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
// # Per-slot rows
//
// These keys start with Config.Prefix(slot), so splitting a shard rewrites none of them.
//
//	counter expiry queue  1 | expiry time [8] | field [1] | row key       → empty
//	dedupe expiry queue   2 | elapsed [8] | length [1] | ID | ordinal [4] → empty
//	dedupe record         3 | length [1] | ID | ordinal [4]               → record
//	quota usage           4 | owner | period [4] | name                   → counter row
//
// A record is: version 1 [1] | outcome [1] | value [8] | argument hash [8] | elapsed [8].
// A quota's owner is: field [1] | length (uvarint) | row key. Its row has one field, which expires
// at the end of the period.
package counter
