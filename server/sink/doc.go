// Package sink publishes the changes of each shard to a [Destination]. The packages kafkasink and
// redissink implement destinations. docs/sinks.md describes the events and the rules for consumers.
//
// The leader of a shard runs one worker for it. The destination stores the worker's [Checkpoint],
// so publishing needs no Raft state and can never delay a write.
//
// # Generations
//
// A generation is a sequence of events without gaps. It starts with a RESET event and a snapshot,
// or with a GAP event, and continues with the change log. Event IDs sort by generation first. A
// consumer that has seen a new generation therefore drops the events of all older ones, such as the
// rest of a snapshot that a deposed leader is still sending. A worker starts a generation in these
// steps:
//
//  1. It stores a pending checkpoint with a higher generation number.
//  2. It confirms that it still leads the shard. Every later leader will therefore read that
//     checkpoint, and cannot continue an older generation whose events consumers would drop.
//  3. It publishes the first events, and then stores a checkpoint that is not pending.
//
// A worker that finds a pending checkpoint starts another generation, because the pinned snapshot
// of the previous attempt is no longer available.
//
// Generation numbers are based on the wall clock, so they also increase if a backup is restored
// into a new cluster with different shards. Within one cluster, they increase even if clocks are
// wrong.
//
// # Splits
//
// A new shard waits until its parent's checkpoint has passed the split, and then continues the
// parent's generation. If that generation started after the split, it does not cover the moved
// slots, so the new shard starts its own in the same way as the parent did.
package sink
