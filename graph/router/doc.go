// Package router sends requests to the nodes that can serve them.
//
// Writes and linearizable reads go to the shard's leader. Other reads first try a fresh local
// replica. A batch is split by node, sent concurrently and reassembled in request order. The router
// learns leaders and slot owners from [graph.MovedError] responses.
//
// Failed attempts are retried with backoff for up to [Config.Timeout]. A write is retried only if
// it certainly had no effect, or if a request ID or writer ID deduplicates it.
//
// Every write passes admission control before it is split, and only a limited number of expensive
// queries run at the same time. See package admission.
//
// To add a read, add it to [Service] and write its Router method. Both are in reads.go.
package router
