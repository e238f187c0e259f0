// Package query implements traversals and set operations on edge lists.
//
// A query runs in rounds. Each round reads many lists through a [Lister], with one request per
// node. A query does not run on a single snapshot, so later rounds may see newer data.
//
// The neighbors of a list are the vertices at the other end of its edges. An intersection or difference
// scans one list, the driving list, and looks up its neighbors in the other. Finding which of 500
// friends liked a note thus takes one lookup request to the note's shard. A union merges the lists
// by neighbor ID, not by time. In time order, a vertex that is in both lists has two positions, so it
// could be returned twice if one of its edges were deleted between two page requests.
package query
