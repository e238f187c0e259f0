// Package outbox delivers records between shards exactly once and in order. The records update
// inverse edges and derived counters, and carry the requests of vertex jobs.
//
// The state machine stores outbox rows in the same batch as the writes that cause them. The leader
// runs one [Sender] per destination. Positions on a stream have gaps, so each delivery names the
// position that it follows. The receiver ignores records up to its cursor, rejects a delivery that
// starts beyond it, and always returns the cursor. After any failure the sender resumes from there.
// Acknowledged rows are trimmed through the sender's Raft log.
//
// If the receiver has been split, it returns the new slot owners. The sender proposes them to its
// own shard, which moves the affected records to the child's stream under the same positions. If
// the sending shard is split, pending records stay with the parent. See [codec.Predecessor].
//
// Outbox.mu is acquired before Sender.mu. A sender holds neither while it calls the [Transport].
package outbox
