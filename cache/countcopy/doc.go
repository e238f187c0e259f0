// Package countcopy keeps copies of the counts that a node reads from other nodes or from Redis. A feed page then
// needs only the viewer's own lists.
//
// The count columns of a read are its shape. Each shape has a table, with one record of fixed width for each vertex.
// A read takes no lock, and never waits for a copy. It passes the rows without a usable copy to the next tier, and a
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
//  4. The shard's progress is published: the position in the log, and the time of step 1.
//
// The central invariant is that every copy includes all changes up to the progress of its slot. A read uses a copy only
// if that progress is within the staleness bound and satisfies its token. No rule applies the change of an edge,
// so labels, hidden vertices and expired edges need no code here.
//
// Counts can arrive late and in any order, from a refresh, a load or Redis. One rule covers all of these: counts are
// stored only if the follower knows of no later change of their vertex. The follower records a change before it looks
// for copies, and both sides hold the partition's lock. A change thus either rejects the counts or finds their copy.
//
// If the follower skips a part of the log, the copies of the slots that have changed are dropped. A node whose
// tables are new or have lost copies asks a few other nodes which vertices they have, and loads those in bulk.
//
// # Memory
//
// The tables borrow their memory from the node's page cache. While they are full, a sweep evicts some of the copies
// that nobody has read since the previous one. A copy that nobody reads for one to two hours is evicted in any case.
package countcopy
