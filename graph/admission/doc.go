// Package admission keeps an overloaded node productive. Without it, queues grow until every
// request times out, and the node spends its CPU on work that no client is waiting for.
//
// A [Limiter] bounds the writes in flight and rejects those that would wait too long. The cost of
// a write varies widely with the machine and the data, so the limit adapts to latency. Latency
// includes forwarding, so nodes need no protocol to share capacity. A batch is admitted before it
// is split by shard; otherwise most batches would be partly applied and then retried in full.
//
// A [Pacer] delays frequent rejections, because clients that retry in a loop would otherwise
// still consume all the CPU.
//
// [Slots] is a semaphore for expensive queries, unrelated to hash slots. The Go scheduler has no
// priorities, so without it a point read would wait behind every running traversal.
//
// All clients and shards of a node share its limiters. One slow shard therefore lowers the limit
// for all writes, and only the rate limits of API keys isolate clients from each other.
package admission
