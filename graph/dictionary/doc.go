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
// An assignment never changes, so one from any replica or from the cache is correct.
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
//
// # Erasure
//
// A string ID is often personal data, so it must not outlive the data of its vertex. The leader of each
// shard regularly sweeps its rows, and erases the IDs of empty vertices in two steps. It does not matter
// how or when a vertex became empty.
//
// The first step retires the ID. A retired ID still serves reads, and names its vertex for the readers
// of the change log. A write that adds data treats it as unknown, and so sends the command that puts it
// back into use. A write that has looked up the ID just before its retirement does not, but the next
// sweep finds its data and revives the ID.
//
// The second step replaces the text with a hash, once the ID has been retired for longer than the change
// log keeps a change. The hash keeps the integer reserved, and keeps later candidates reachable. An erased
// ID is unknown to all lookups. If the string is written again, it gets the same integer and its text back.
package dictionary
