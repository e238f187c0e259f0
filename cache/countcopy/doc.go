// Package countcopy keeps copies of the counts of the shards that a node lacks. A feed page then needs only the
// viewer's own lists.
//
// The copies live in the node's one table of counts, [store.CountTable], beside the counts of its own replicas. A copy
// has every count that reads have asked for of its type of vertex, so any set of those columns can use it. A read takes
// no lock, and never waits for a copy. It passes the rows that the table cannot serve to the next tier, and a
// background goroutine then loads them in batches.
//
// # Freshness
//
// A [cache.LogFollower] reads the change log of each shard whose counts were read recently. In each round:
//
//  1. The follower asks the leader for the end of the log, and reads the log up to there.
//  2. The change of a metric has the new value, which replaces that in the copy. Any other change of a vertex marks
//     its copy as dirty.
//  3. The dirty copies are read again from a replica that has all those changes.
//  4. The follower publishes the round as the observed one.
//
// The central invariant is that every copy includes all changes of the observed round of its slot. A read uses a copy
// only if that round is within the staleness bound and satisfies its token. It uses the counts of a local replica under
// the same rule, once the replica has reached the round. No rule applies the change of an edge, so labels, hidden
// vertices and expired edges need no code here.
//
// Counts can arrive late and in any order, from a refresh, a load or Redis. One rule covers all of these: counts are
// stored only if the follower knows of no later change of their vertex. The follower records a change before it looks
// for copies, and both sides hold the lock of the slot. A change thus either rejects the counts or finds their copy.
//
// If the follower skips a part of the log, the copies of the slots that have changed are dropped. A node that copies a
// new count or has lost copies asks a few other nodes which vertices they use, and loads those in bulk.
//
// # Memory
//
// While the table refuses new copies, a sweep evicts some of those that nobody has read since the previous one. A copy
// that nobody reads for one to two hours is evicted in any case.
package countcopy
