// Package check verifies and repairs stored graph data.
//
// A check verifies that every list and counter row is well formed, that every forward edge has an
// inverse edge with the same time and properties and vice versa, and that derived counters,
// per-shard edge totals and expiry queues match the edges. Edges and counters that cannot be verified
// are counted in [Report.Skipped].
//
// A [Checker] checks a running node, and [Offline] checks the store of a backup. A [Comparison]
// compares shards with each other, whether they are local or remote.
//
// # Edges
//
// An edge is stored as two entries, one in the source's list and one in the destination's. Looking
// up the opposite of each entry would cost one list read per edge. Instead, edges are hashed into
// buckets. A forward entry adds a hash of its content to its bucket, and an inverse entry subtracts
// it. If all buckets end at zero, one pass over the lists was enough. Otherwise, a second pass finds
// the mismatched edges in the nonzero buckets. The hashes have 64 bits and a random seed per check.
//
// A mismatch is not necessarily a fault, because a delivery may be in flight or a replica may lag.
// It is confirmed by two consecutive observations, on leaders or followers, in which:
//
//   - Neither entry's slot changed from before the first observation until after the second.
//   - Everything sent at the first observation was received by the second.
//   - Everything received at the first observation was sent by the second, which rules out a
//     lagging replica of the sender.
//
// The slot of a popular vertex changes all the time. There, 20 observations of the same mismatch replace the first
// condition.
//
// # Derived counters
//
// Derived counters use buckets too: each shard adds what its lists contribute to a counter and
// subtracts the counters that it stores. Under load, some contributions are always in flight. To get
// an exact result, the counter's shard returns the value together with the position of the
// last outbox record that it has applied from each other shard. The other shards then return their
// contributions minus what they have sent after those records.
//
// # Repair
//
// Repairs are Raft commands, so they are ordered with concurrent writes. The forward edge is the
// source of truth. An unreadable forward list can only be replaced from another replica, or by a
// restore.
//
// # Repair after a recovery
//
// A recovery cuts the log of each shard at a different moment, so some outbox records survive at only one of their
// two ends. Each shard notes which positions those are, and both ends log every record. [Checker.RepairFromLogs]
// therefore reads only the last moments of the change logs. It repeats the deletions of jobs, sends the forward copy
// of each edge that differs, and adds or subtracts the lost changes of derived counters.
//
// The shards then pass through a last stage together, so that an interrupted repair can still read what each has
// lost. If the logs do not name everything, the shards wait for a clean check of all data instead.
package check
