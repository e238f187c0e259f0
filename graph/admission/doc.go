// Package admission protects a node from overload. Without admission control, queues grow until
// every request times out, and the node spends its CPU on work that no client is waiting for.
//
// A [Limiter] bounds the writes in flight and rejects those that would wait too long. The cost of a
// write varies widely with the machine and the data, so the limit adapts to latency. The latency of
// a forwarded write also reflects the load on the other node, so nodes need not exchange load
// information. A batch is admitted as a whole, before it is split by shard; otherwise most batches
// would be partly applied and then retried in full.
//
// A [Pacer] delays error responses when many requests are rejected, because clients that retry in a
// loop would otherwise still consume all the CPU.
//
// [Slots] is a semaphore for expensive queries, unrelated to hash slots. The Go scheduler has no
// priorities, so without the semaphore a point read would wait behind every running traversal.
//
// All clients and shards of a node share its limiters. One slow shard therefore lowers the limit
// for all writes. Each API key has its own queue in a Limiter, so a key that sends too many writes
// lengthens only its own wait.
package admission
