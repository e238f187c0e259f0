// Package watch merges the change logs of all shards into resumable streams.
//
// The watches on a node share one feed per shard, which buffers the latest 16 MiB of changes. A
// watch that falls further behind reads the change log directly. Each watch holds at most one
// unconsumed batch per slot range, so a slow consumer does not affect the others.
//
// Each shard numbers its changes in order, and that sequence number is called a position. A resume
// token holds a position per slot range instead of per shard, so it stays valid when shards split.
// If a range's position precedes a split, the watch reads the parent shard's log up to the split
// and then continues in the child shard's log.
package watch
