// Package watch merges the change logs of all shards into resumable streams.
//
// The watches on a node share one feed per shard, which buffers the latest 16 MiB of changes. A
// watch that falls further behind reads the change log directly. Each watch holds at most one
// unconsumed batch per slot range, so a slow consumer does not affect the others.
//
// A resume token holds a position per slot range instead of per shard, so it survives splits. A
// range whose position precedes a split reads the parent's log up to the split and then the
// child's.
package watch
