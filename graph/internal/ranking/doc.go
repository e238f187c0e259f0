// Package ranking computes the top vertices of each shard for the rankings of the schema, and the shard's totals.
//
// Neither has replicated state, so the state machine does no work for them. Instead, every replica keeps a summary in
// memory, with the totals and a small index for each ranking. A background goroutine updates all of them in one pass
// over the change log. Followers do so too, so a failover loses nothing.
//
// # Avoiding scans
//
// All slots are scanned on a new replica, for a new ranking, and if the shard has lost the timeline of the summary's
// position. If the change log has a gap, the slots that changed are scanned. A split hands the moved slots to the
// summary of the new shard. A restart continues from checkpoints, which hold the totals, the last result of each
// ranking and a bound for each slot. They belong to the node, so snapshots, backups and checksums do not include them.
//
// # The index
//
// For each slot, the index tracks a few vertices with an upper bound on the count of each, and one
// more bound for all the other vertices of the slot. Every operation preserves these bounds:
//
//   - A scan of the slot sets them to exact counts.
//   - An added edge raises the bound of its vertex without reading the list. A vertex that was not
//     tracked starts from the bound of the others, as in the Space-Saving algorithm.
//   - A slot that tracks too many vertices evicts the lowest, and raises the bound of the others.
//   - Without negative weights, a deleted edge and the advance of a window only lower counts.
//
// To rank, the index counts the tracked vertices in the order of their bounds, until enough exact
// counts are ahead of all remaining bounds. The result is exact as far as it is also ahead of every
// slot's bound for untracked vertices. A slot whose bound is too high is scanned again. The bounds
// therefore affect only the amount of work, and never the result.
//
// # Hidden vertices
//
// A vertex that is hidden or is being deleted has the count 0, although its metrics and some of its edges remain.
// Whenever a job of a vertex starts or ends, the index counts that one vertex again.
//
// # Negative weights
//
// A count rises when an edge with a negative weight is deleted or changed. The bound of its vertex then rises by
// the most that any edge can subtract, so it does not depend on the labels that the edge had.
//
// A count also rises when such an edge leaves the window, which the change log does not record. Each bound
// therefore has a peak, which holds for all later windows. A window never moves back. When it advances, the
// peaks become the bounds. A slot tracks some vertices for their peaks alone, so that a few controversial
// vertices do not cause a scan at every step.
//
// # Windows of metrics
//
// The window of a metric consists of whole periods. An increment raises the bound of its vertex as an edge of that
// weight does. A period whose value is negative is like an edge with a negative weight.
//
// Such a window loses a whole period at once, so all of its slots may need a scan. Shortly before that, a copy of the
// index therefore starts to rank the next window. It replaces the index when the window advances.
//
// # Windows with a name
//
// A window such as yesterday has an end, so its bounds say nothing about the next one. That window gets an empty index,
// whose scans also start shortly before it is needed.
//
// # Metrics that expire
//
// No write can give a metric an expiry, but a store can have such metrics from earlier builds. The change log does not
// record the moment at which they expire. An index therefore counts its vertices again once one of them has expired.
//
// # Totals
//
// The totals are the number of edges of each type and the sum of each metric. The totals of a slot are either exact or
// unknown, and a shard provides its totals only if all of its slots are known. A slot needs a scan once one of its
// metrics has expired, and after a restart if one is going to. It also needs one after the repair of an Out list,
// because the record does not say how the length has changed.
//
// The edge counts in the shard's own state cannot replace these totals, because a split does not divide them, and a
// recovery that loses a split leaves them wrong.
//
// The deletion of a dropped type is not in the change log, so the totals of such a type are meaningless. No reader
// asks for them, because IDs are never reused.
package ranking
