// Package store serves reads and writes from the shard replicas of one node.
//
// A request for a shard that the node cannot serve fails with kv.ErrNotLeader. Package router
// retries it on another node.
//
// [Open] assembles a [Store] from the following components. They share the cluster metadata and the
// replica set, and none refers to the Store.
//
//	replica.Set        lifecycle and status of the local replicas
//	replica.Transport  internal commands to the leader of any shard
//	snapshot.Manager   pinned snapshots for backups and exports
//	check.Checker      consistency checks and repairs
//	Reader             reads at the requested consistency level
//	Writer             writes, timestamps and backpressure
//	Uploader           restores and bulk loads across all shards
//	jobWorker          steps of vertex jobs and backfills
//	reconciler         schema, slot owners, retention, expiry and new child shards
//
// # Reads
//
// A read acquires one view of each shard that it touches, after waiting until the shard satisfies
// the consistency level and token. Installing a Raft snapshot removes rows from older views, so the
// read validates its views before it returns. To add a read, add a method to Reader that uses
// forEachList or newReadTxn.
//
// A readTxn coordinates the following parts. It contains them by value and is pooled, so they cost
// no allocation.
//
//	readRequirements  how fresh a view must be for the level and the tokens
//	heldViews         the acquired views and their validation
//	tokenBuilder      the consistency token that the read returns
//	readSampler       the read's contribution to the activity of slots
//
// # Writes
//
// A write is validated, admitted and divided into commands by shard. Backpressure rejects it before
// anything is proposed. Deliveries between shards are exempt, so that a backlog can always shrink.
// With WaitBoth, the write then waits until the outbox has delivered its inverse edges.
package store
