package graph

import "github.com/lianadb/liana/edgelist"

// ListCount is the length of a list.
type ListCount struct {
	List  ListKey
	Count uint64
}

// ListRead asks for a run of edges of one list, without properties.
type ListRead struct {
	List   ListKey
	Order  Order
	Window Window
	From   *edgelist.Key // it begins behind this one; nil: at the beginning
	Limit  int           // edges, 1 to MaxRunEdges
}

// ListRun is the answer to a ListRead.
type ListRun struct {
	Peers []uint64
	Times []int64
	// More: the list goes on behind the run, which ended at the read's limit or at
	// that of the call.
	More bool
	// Done is false where the call ended before it came to this read.
	Done bool
}

// FoundPeers tells which of the peers that were looked for a list has: their indexes,
// ascending, and the times of their edges.
type FoundPeers struct {
	Indexes []uint32
	Times   []int64
}

// Limits of reads of many lists.
const (
	MaxRunEdges = 1 << 16 // edges in the answer of a call
	MaxLookups  = 1 << 18 // lists × peers of a call
)
