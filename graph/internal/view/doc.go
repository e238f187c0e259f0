// Package view gives readers consistent snapshots of a shard without locking its state machine.
//
// The state machine publishes a [View] through a [Publisher] whenever it has applied entries. It
// writes to the store much less often, so most views share the storage snapshot of the last write
// and read later changes from memory (see [Unwritten]). Code that uses View.Snapshot directly does
// not see those changes. The packed counts of package pagecache already include them.
//
// A reader acquires one view per shard, reads from it, calls [View.Validate] and releases it.
package view
