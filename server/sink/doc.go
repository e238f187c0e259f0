// Package sink publishes the changes of each shard to a [Destination]. The packages kafkasink and
// redissink implement destinations. docs/changes.md describes the events and the rules for consumers.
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
//  1. It chooses the position at which the generation starts, and pins a snapshot if it needs one.
//  2. If the previous generation can continue, it publishes that one up to the same position. The
//     snapshot then hides no change from consumers that react to individual events.
//  3. It stores a pending checkpoint with a higher generation number.
//  4. It confirms that it still leads the shard, and that the shard has not been split. Every later
//     publisher of these slots will therefore read that checkpoint, and cannot use an older
//     generation whose events consumers would drop.
//  5. It publishes the first events, and then stores a checkpoint that is not pending.
//
// A worker that finds a pending checkpoint starts another generation, because the pinned snapshot
// of the previous attempt is no longer available. If step 2 applied, the next snapshot must not hide
// the changes since then either. The worker first publishes them in a catch-up generation, which starts
// with a GAP event.
//
// A generation number exceeds those of all checkpoints in the destination, so it also increases if a
// cluster with different shards takes over. It is at least the cluster time in
// microseconds, so it also increases if the destination has lost its checkpoints.
//
// # Exact copies
//
// Replaying a generation must rebuild the shard's data. A worker starts a new generation when that
// no longer holds: the destination has lost the generation, or the schema has renamed or dropped a
// name that its events may use. If the change log cannot continue a generation, the worker stops
// until an operator resumes it. If a generation starts with a GAP or its oldest events were removed,
// the worker continues but reports that the destination is partial.
//
// # Other clusters
//
// A checkpoint has the ID of its cluster, and a worker stops at that of another one until an operator resumes it.
// A cluster that was restored from a backup cannot know whether it replaces the original or runs beside it.
// A worker also stops at a checkpoint whose changes the shard has lost; see package timeline.
//
// # Epochs
//
// After a recovery, consumers may have seen changes that the cluster has lost. A worker that finds a
// checkpoint from before the recovery therefore starts a catch-up generation at the oldest change that
// it has not published, and replaces that with a snapshot. The snapshot waits for the repair, because
// an edge whose string ID was lost has no name until then. A shard that kept its quorum can have such
// edges too, so every shard does this in a new epoch.
//
// The nodes that were declared lost may still reach the destination. A checkpoint therefore has the
// epoch of its writer, and a worker never replaces one from a later epoch. The old nodes can continue a
// generation until they see such a checkpoint. Consumers drop the rest of that generation when they see
// the new one.
//
// # Splits
//
// A new shard waits until its parent's checkpoint has passed the split, and then continues the
// parent's generation. If that generation started after the split, it does not cover the moved
// slots, so the new shard starts its own in the same way as the parent did. It also starts its own
// once the parent replaces the shared generation with a snapshot.
//
// Before a new shard publishes events, it leaves a mark beside its parent's checkpoint. A shard that
// has lost its checkpoint therefore does not look new, and does not return to the parent's generation.
package sink
