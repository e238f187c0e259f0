// Package outbox delivers records between shards exactly once and in order. The records update
// inverse edges and derived counters, and carry requests to delete, hide or unhide edges.
//
// The state machine stores outbox rows in the same batch as the writes that cause them. The leader runs one
// [Sender] per destination shard. Each record has a sequence number, called its position. Positions are not
// consecutive, so each delivery also states the position that precedes it. The receiver keeps a cursor,
// which is the last position that it applied. It ignores records up to the cursor, rejects a delivery that
// would leave a gap, and always returns the cursor. After any failure, the sender resumes from the cursor.
// A Raft command in the sending shard deletes acknowledged rows.
//
// If the receiver has been split, it returns the new slot-to-shard map. The sending shard commits
// that map and redirects the affected records to the new shard, keeping their positions. If the
// sending shard is split, pending records stay with the parent. See [codec.Predecessor].
//
// Outbox.mu is acquired before Sender.mu. A sender holds neither while it calls the [Transport].
package outbox
