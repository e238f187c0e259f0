// Package router sends requests to the nodes that can serve them.
//
// Writes and linearizable reads go to the shard's leader. Other reads first try a fresh local replica,
// or else a follower or read replica on another node, preferably in the same zone. A batch is split by
// node, sent concurrently and reassembled in request order. The router learns leaders and slot owners
// from [graph.MovedError] responses.
//
// Concurrent calls of [Router.Lookup] share a batch, which sends one request to each node. The lookups
// are routed by vertex and travel by column. A batch has these invariants:
//
//   - A call never joins a batch that has left, so it gets no data from before it began.
//   - A call waits only for the nodes that serve its own shards, both before and after its batch leaves.
//   - A batch has no consistency token. Each call checks the versions of its own results, and asks the
//     leader only for those that are too old.
//   - A batch has no caller's deadline. A call leaves at its own deadline, and the batch then no longer
//     touches its lookups or results.
//   - If a request fails for good, each call repeats its part alone, so an invalid call cannot fail another.
//
// A slow remote read is hedged: it is also sent to a second replica, and the first usable response wins
// (Dean and Barroso, "The Tail at Scale", 2013). Reads then avoid the slow node for a few seconds.
//
// Failed attempts are retried with backoff for up to [Config.Timeout]. A write is retried only if
// it certainly had no effect, or if a request ID or writer ID deduplicates it. A call does not wait for a
// shard that has lost its quorum while other shards work. It fails with [graph.ErrShardDown].
// A request for a shard whose voters have all failed ends with [graph.ErrShardStopped]. Every kind of request gives
// up by the one rule in awaitRetry. A reader that must outlast an outage, such as a watch, calls again after a pause.
//
// Reads stay in their region while a replica there can serve them. A node in a standby region tries its region
// several times before it asks a leader. If it can reach no voter, it tries each copy in its region and then fails.
//
// Every write passes admission control before it is split, and only a limited number of expensive
// queries run at the same time. See package admission.
//
// The path of a write starts at [Router.Mutate], and write_retries.go has the rules for its retries.
//
// A readCall routes a batch read as a series of readAttempts. In each attempt, readPolicy makes the
// decisions, requestGroup owns the requests to other nodes, and readProgress tracks the items.
// A lookupCall makes its first attempts through a batchQueue, whose lookupBatch runs one readAttempt for
// all of its calls. A read that names its shard, such as one of a change log or a ranking, uses readShard instead.
//
// To add a read, add it to [Service] and write its Router method. Both are in reads.go.
package router
