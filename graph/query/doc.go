// Package query implements traversals and set operations on edge lists.
//
// Queries use the batched reads of a [Lister], so a round costs one request per node however many
// lists it covers. A query does not run on a single snapshot: each list is read as of its round.
//
// An intersection or difference scans one list, the driving list, and looks up its peers in the
// other. Finding which of 500 friends liked a note thus takes one lookup request to the note's
// shard. A union merges by ID. If it merged by time, deleting an edge between two pages could
// return a vertex twice.
package query
