package graph

import "github.com/lianadb/liana/edgelist"

// ListCount is the length of a list.
type ListCount struct {
	List  ListKey
	Count uint64
}

// ListRead requests consecutive edges of one list, without properties.
type ListRead struct {
	List   ListKey
	Order  Order
	Window Window
	From   *edgelist.Key // exclusive start; nil is the start of the list
	Limit  int           // number of edges, 1 to MaxRunEdges
}

// ListRun is the result of a ListRead. Peers and Times are parallel.
type ListRun struct {
	Peers []uint64
	Times []int64
	// More is true if a limit ended the read before the end of the list.
	More bool
	// Done is false if the request used up MaxRunEdges before it reached this read.
	Done bool
}

// FoundPeers lists the requested peers that a list contains: their ascending indexes in the request
// and the times of their edges.
type FoundPeers struct {
	Indexes []uint32
	Times   []int64
}

// Limits on requests that read several lists.
const (
	MaxRunEdges = 1 << 16 // edges per response
	MaxLookups  = 1 << 18 // lists × peers per request
)
