// Package query implements traversals, set operations and merges of edge lists.
//
// A query runs in rounds. Each round reads many lists through a [Lister], with one request per
// node. A query does not run on a single snapshot, so later rounds may see newer data.
//
// The neighbors of a list are the vertices at the other end of its edges. An intersection or difference
// has the order of its first list, A. It scans A and looks up its neighbors in the second list, B. Finding
// which of 500 friends liked a note thus takes one lookup request to the note's shard.
//
// If B is short, an intersection instead reads all of B, looks up its neighbors in A, and sorts them into
// the order of A. Both ways give the same members in the same order, and a page token is always a position
// in A. Each page can therefore choose the cheaper way, whatever the earlier pages chose.
//
// A union merges the lists by neighbor ID, not by time. In time order, a vertex that is in both lists has
// two positions, so it could be returned twice if one of its edges were deleted between two page requests.
//
// [ListVia] takes two rounds. It reads the neighbors of one list, and then has each node merge the lists of
// the neighbors that it stores. A page token holds only the last edge, so every page reads the neighbors again.
package query
