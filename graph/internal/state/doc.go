// Package state implements the replicated state machine of one shard.
//
// The state after a log entry depends only on the entries. The package does not use a clock,
// randomness, map order, goroutines or the network. Readers see the state through package view, and
// records for other shards leave through an [OutboxListener].
//
// # Components
//
// A [Machine] dispatches commands to components, as the table in commands.go describes. Each
// component owns one part of the state, loads it from the store, and writes its pending changes to
// the batch. A component uses only components that come earlier in this list, and none refers to
// the Machine.
//
//	restoreState     progress of a restore
//	metadata         schema, slot owners, split history and log time
//	changeLog        positions, edge times, change records and their retention
//	streamSet        outbox rows for other shards, and cursors of the streams from them
//	listSet          edge lists and edge totals
//	markSet          vertices that are hidden or have a running job
//	dictionary       internal IDs of string IDs
//	counterSet       counters, periods, quotas, tombstones, receipts, request IDs, writers and expiry queues
//	derivedCounters  updates and backfills of derived counters
//	purger           deletion of the rows of dropped types
//	edgeWriter       rules for forward, inverse, hidden and expiring edges
//	jobRunner        rules for jobs that delete, hide, unhide or clear a vertex
//	bulkLoader       progress of a bulk load, and ingestion of its rows
//
// restoreState and bulkLoader both embed an upload, which applies the protocol that they share.
// Splits, restores and recovery change most components at once, so the Machine coordinates them.
// All components write to the batch that also holds the applied index. A restart therefore resumes
// exactly after the last batch.
//
// # Deferred writes
//
// Changes to edges and counters are first kept in memory, where readers can already see them. The
// Machine writes them to the store in one sorted batch after about a second. It writes earlier if
// they fill its share of [Memory], or if it applies any other kind of command. Replicas write at
// different times, so the result of a command must not depend on which changes are already in the
// store.
//
// The Machine encodes such a batch and then continues with the next entry, while another goroutine sorts
// and commits the batch. The Machine and its views read through package writebehind, so for them the
// batch is in the store at once.
//
// # Bounded work
//
// The cost of a command depends on the stored data, so the Machine counts the work of each entry and postpones
// what exceeds a limit; see workBudget. A loop over stored data must have a constant limit or ask that budget.
//
// # Avoiding reads
//
// One goroutine applies all entries, so a read from disk delays every write of the shard. Most adds
// therefore do not read their lists; see blind.go and package edgefilter. Package prefetch makes the
// remaining reads in advance. Both packages use clocks and goroutines, but neither affects a result.
//
// # Inconsistent data
//
// An error stops the replica. All replicas may share an inconsistency, so rows that are readable but
// contradict each other must not cause one. The Machine resolves the contradiction in the same way on
// every replica, and a check repairs what remains.
//
// # Positions and streams
//
// Every change takes the next position from a counter in the shard's state. The position becomes
// the version of the changed list and the number of its record in the change log. The log must have a
// record for every change to the rows of a backup, unless [Machine.Replay] can derive that change.
//
// The forward edge, in the shard of the source vertex, is the source of truth. The same batch that
// changes it adds a record to the outbox stream to the shard of the destination. The receiver keeps
// the last position that it has applied from each stream, so it applies every record exactly once
// and in order.
package state
