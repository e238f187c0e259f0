// Package dictionary maps string vertex IDs to the integers that storage uses, and back.
//
// # Storage
//
// The hash of a string selects a slot and a sequence of candidate integers in that slot (see
// [graph.StringID.Probe]). A Raft command assigns the first free candidate and stores the string in
// a row of that vertex. This one row serves both directions. Lookups compare the whole string, so
// strings with the same hash get different vertices. The row is in the same slot as the data of the
// vertex, so splits, snapshots and replica checksums include it without special handling.
//
// An unknown string resolves to a placeholder, a vertex that never has data. Reads, updates and
// deletes therefore need no special case and add no row.
//
// # Consistency
//
// A row never changes, so a row from any replica or from the cache is correct.
// Only the absence of a row can be stale. A linearizable read confirms the absence for writes,
// reverse lookups and reads with a token. Waiting for the token would not be enough, because it may
// cover only the slot of the other endpoint of an edge.
//
// A row is committed before the first write that refers to it is sent. A backup pauses writes before
// it pins any shard, so it has the rows of all IDs in its data.
//
// Recovery from a lost quorum can lose rows. Writes that add data therefore bypass this package's
// cache and ask a replica, which has its own. They add a lost row again, which reconnects the string
// to its data.
package dictionary
