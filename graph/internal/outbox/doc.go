// Package outbox delivers records between shards exactly once and in order. The records update
// inverse edges and derived counters, and carry requests to delete, hide or unhide edges.
//
// # Protocol
//
// The state machine stores outbox rows in the same batch as the writes that cause them. The records
// from one shard to another form a [Stream]. Each record has a position.
// Positions are not consecutive, so each delivery also states the position that precedes it. The
// receiver keeps a cursor, which is the last position that it applied. It ignores records up to the
// cursor, rejects a delivery that would leave a gap, and always returns the cursor. After a
// failure, the stream resumes from the last cursor that it accepted. Once per second, one Raft
// command in the sending shard deletes the acknowledged rows of all its streams. See
// [codec.Trim].
//
// If the receiver has been split, it returns the new slot-to-shard map. The sending shard commits
// that map and redirects the affected records to the new shard, keeping their positions. Until
// then, the stream ignores the receiver's cursor, which does not cover the slots that have moved.
// If the sending shard is split, pending records stay with the parent. See [codec.Predecessor].
//
// A receiver on another node also returns the position of each slot that it was sent records for. A write
// puts that position into its consistency token, and so need not ask the receiver for it. See
// [Stream.AppliedAt]. It returns the length of a list in the same way if there is a [CountRequest].
//
// # Pipelining
//
// A stream may have several deliveries in flight, and the network may reorder, repeat or lose them and
// their results. The cursor alone keeps that correct. The receiving node briefly holds back a delivery
// that has overtaken another, but only to avoid its rejection. After a failure or a rejection, the stream
// ignores the results that are outstanding, and sends one delivery at a time until one is accepted.
//
// # Sending
//
// A node has one [Sender], and each replica has an [Outbox] that holds its streams. When a state
// machine appends a row, the Sender submits a [Command] for the destination shard to the
// [Transport], unless one is already waiting there. The command is empty until the Transport is
// ready to send it. It then collects the new rows of every stream to that shard. When its result
// arrives, the command wakes the writers that wait for those rows.
//
// These steps run on the callers' goroutines and never block, so an unavailable shard does not
// delay the others. The Sender has only one goroutine of its own, which trims outboxes, retries
// after failures and reads rows from the store.
//
// # Lock order
//
//	Outbox.mu -> destination.mu -> Sender.mu
//
// No lock is held during a call to the Transport.
package outbox
