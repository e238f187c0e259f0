// Package sink publishes each shard's change log to a Redis stream, exactly once and in order.
//
// The shard's leader writes the stream. An entry's ID is the position of its change plus a sequence
// number, so the stream's last ID is the only cursor. Each append is conditional on that ID. If it
// does not match, because of another leader, a lost reply or a Redis failover, the writer resumes
// from the actual last ID. Consumers may delete entries that they have read.
//
// Shards have separate streams because a parent and its child reuse the same positions after a
// split. Entries carry the timeline because positions also repeat after a restore.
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
//   - SLOTS_MOVED: shard, whose stream continues the changes of the slots starting at slot.
//   - GAP: from, the position after which changes were trimmed before they could be published.
//     Consumers must resynchronize from an export.
package sink
