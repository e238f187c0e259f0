// Package sink publishes each shard's change log to a Redis stream, exactly once and in order.
//
// The shard's leader writes the stream. An entry's ID is "<position>-<n>". The position is the
// shard's change sequence number, and n numbers the changes that share that position. The stream's
// last ID therefore shows where to resume, and no separate cursor is stored. Each append is
// conditional on that ID. If it does not match, because of another leader, a lost reply or a Redis
// failover, the writer resumes from the actual last ID. Consumers may delete entries that they have
// read.
//
// Shards have separate streams because a parent and its child reuse the same positions after a
// split. Positions also repeat after a restore from backup, so each entry carries the timeline: an
// ID of the cluster's history that changes with each restore.
//
// Entries have these fields:
//
//	timeline  the cluster's timeline, in hexadecimal
//	kind      one of the kinds below
//	slot      the slot of the source vertex or counter (not set for GAP)
//
// The other fields depend on the kind:
//
//   - EDGE_ADDED, EDGE_DELETED, EDGE_UPDATED: src and dst (such as "user:42"), type, time in Unix
//     microseconds, old_time for updates, and properties as a JSON object if there are any.
//   - COUNTER_CHANGED: vertex and metric, or key; value; and deleted or expires, set to 1 if true.
//   - SLOTS_MOVED: shard, the ID of the shard that a split created. Later changes to the moved
//     slots, which start at slot, appear in that shard's stream.
//   - GAP: from, the position after which changes were trimmed before they could be published,
//     or after which a bulk load added edges. Consumers must resynchronize from an export.
package sink
