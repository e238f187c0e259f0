package client

import (
	"slices"
	"sync"
	"sync/atomic"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

const (
	slotBits = 12
	lastSlot = 1<<slotBits - 1
)

// routeTable remembers which nodes have sent a pb.WriteHint for which slots. A hint contains no address and
// applies to the connection that carried it, so a server cannot direct the client anywhere else.
type routeTable struct {
	seeds  sync.Map                // edge type name to WriteHint.Seed
	mu     sync.Mutex              // serializes changes of routes
	routes atomic.Pointer[[]route] // disjoint; copied on write
}

// A route assigns a range of slots to the node with the given network address.
type route struct {
	first, last uint32
	node        string
}

// hinted is a response that can have a hint.
type hinted interface{ GetHint() *pb.WriteHint }

// source returns the edge type and source ID of a request that writes a single edge.
func source(req any) (edgeType, id string) {
	switch req := req.(type) {
	case interface{ GetEdge() *pb.Edge }:
		return req.GetEdge().GetType(), req.GetEdge().GetSrc().GetId()
	case *pb.DeleteEdgeRequest:
		return req.GetType(), req.GetSrc().GetId()
	}
	return "", ""
}

// find returns the route for a write, or the zero route. If the slot of the write is unknown, only a route
// for all slots applies.
func (t *routeTable) find(req any) route {
	first, last := uint32(0), uint32(lastSlot)
	edgeType, id := source(req)
	if seed, ok := t.seeds.Load(edgeType); ok {
		x := pb.IntID(id) + seed.(uint64)
		x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
		x = (x ^ x>>27) * 0x94d049bb133111eb
		first = uint32(x >> (64 - slotBits)) // The last step of SplitMix64 does not change these bits.
		last = first
	}
	for _, r := range *t.routes.Load() {
		if r.first <= first && last <= r.last {
			return r
		}
	}
	return route{}
}

// update records the hint with which node responded to req. used is the result of find. If hint is nil,
// update drops that route, so that writes are balanced over all nodes until one of them sends a hint.
func (t *routeTable) update(req any, used route, node string, hint *pb.WriteHint) {
	next := route{hint.GetFirstSlot(), hint.GetLastSlot(), node}
	nothingToDrop := hint == nil && used.node == ""
	alreadyKnown := hint != nil && node == used.node && used.first <= next.first && next.last <= used.last
	if nothingToDrop || alreadyKnown {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	routes := slices.DeleteFunc(slices.Clone(*t.routes.Load()), func(r route) bool {
		overlapsHint := hint != nil && r.first <= next.last && next.first <= r.last
		return r == used || overlapsHint
	})
	if hint != nil {
		routes = append(routes, next)
		if edgeType, _ := source(req); edgeType != "" && next.last-next.first < lastSlot {
			t.seeds.Store(edgeType, hint.Seed)
		}
	}

	t.routes.Store(&routes)
}
