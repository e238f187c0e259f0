// Package view gives readers consistent snapshots of a shard without locking its state machine.
//
// The state machine publishes a [View] through a [Publisher] after each batch that it writes. If only
// counters have changed, the new view can reuse the previous storage snapshot and read the changed counters
// from memory. A reader acquires one view per shard, reads from it, calls [View.Validate] and releases it.
package view
