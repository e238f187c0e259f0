// Package pebblekv implements kv.Store on Pebble. No other package imports Pebble. A node opens one
// store with the [State] profile for its shards and one with the [Log] profile for its Raft logs.
//
// A State store has no write-ahead log, because the Raft logs serve that purpose. Its batches become
// durable when a memtable is flushed. A synced commit, an ingestion and Close each force a flush.
// In both profiles, range deletions force one about ten seconds later if they are large or numerous.
//
// # Failures
//
//   - A failed read returns an error, which wraps kv.ErrCorruption if a table is corrupt.
//   - Pebble retries a failed flush or compaction. Commits block once the memtables are full.
//   - A failed write to the write-ahead log (WAL) or MANIFEST, a failed synced commit or a failed
//     directory sync is fatal; see [ErrFatal]. A full disk eventually causes this, so callers must
//     reject writes while the free space is low.
//
// # Corruption and torn writes
//
// Pebble treats the first unreadable record of the MANIFEST or the newest WAL as the end of the
// file, which can silently drop synced data. This package therefore records the synced length and
// checksum of both in the file SYNCED, and Open verifies them. SYNCED is written after every sync
// but is itself synced only once per second. After a power loss, corruption in the last second of
// writes can still pass as a torn write, which is logged.
//
// # Unfolded merge chains
//
// If a merge failed during a flush, Pebble would retry forever and stall every shard on the node.
// Entries that the kv.Merger rejects are therefore stored together as an unfolded chain:
//
//	chainMagic [16] | n × (length uvarint | entry), oldest first
//
// Reading the key retries the merge and returns its error. Overwriting or deleting the key clears
// the error. A value that starts with chainMagic or escapeMagic is stored with the prefix
// escapeMagic.
package pebblekv
