// Package watch merges the change logs of all shards into resumable streams.
//
// The watches on a node share one feed per shard, which buffers the latest 16 MiB of changes. A
// watch that falls further behind reads the change log directly. Each watch holds at most one
// unconsumed batch per slot range, so a slow consumer does not affect the others.
//
// A watch has one changelog.Cursor per slot range, and a resume token holds these cursors. The token
// therefore stays valid when shards split.
package watch
