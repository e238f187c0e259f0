package client

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// routeTable remembers which nodes have sent a pb.WriteHint for which slots. A hint contains no address and
// applies to the connection that carried it, so a server cannot direct the client anywhere else.
type routeTable struct {
	mu     sync.Mutex                             // serializes changes
	hashes atomic.Pointer[map[writeKind]slotHash] // nil until a hint has only some slots; copied on write
	routes atomic.Pointer[[]route]                // disjoint; copied on write
}

// A route assigns a range of slots to the node with the given network address.
type route struct {
	first, last uint32
	node        string
}

// hinted is a response that can have a hint.
type hinted interface{ GetHint() *pb.WriteHint }

// A writeKind names writes whose slots have the same hash function. At most one of its fields is set.
type writeKind struct{ edgeType, counterVertexType string }

// source returns the kind of a request that writes a single edge or increments a metric, and the ID that
// determines its slot. For other requests, it returns the zero kind.
func source(req any) (kind writeKind, id string) {
	switch req := req.(type) {
	case interface{ GetEdge() *pb.Edge }:
		return writeKind{edgeType: req.GetEdge().GetType()}, req.GetEdge().GetSrc().GetId()
	case *pb.DeleteEdgeRequest:
		return writeKind{edgeType: req.GetType()}, req.GetSrc().GetId()
	case *pb.IncrByRequest:
		v := req.GetIncrement().GetCounter().GetVertex()
		return writeKind{counterVertexType: v.GetType()}, v.GetId()
	}
	return writeKind{}, ""
}

// find returns the route for a write, or the zero route. If the slot of the write is unknown, only a route
// for all slots applies.
func (t *routeTable) find(req any) route {
	first, last := uint32(0), uint32(lastSlot)
	if hashes := t.hashes.Load(); hashes != nil {
		kind, id := source(req)
		if hash, ok := (*hashes)[kind]; ok {
			first = hash.slot(id)
			last = first
		}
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
		if kind, _ := source(req); kind != (writeKind{}) && next.last-next.first < lastSlot {
			t.setHash(kind, slotHash{hint.Seed, hint.StringIds})
		}
	}

	t.routes.Store(&routes)
}

// setHash requires the lock.
func (t *routeTable) setHash(kind writeKind, hash slotHash) {
	hashes := map[writeKind]slotHash{}
	if old := t.hashes.Load(); old != nil {
		maps.Copy(hashes, *old)
	}
	hashes[kind] = hash
	t.hashes.Store(&hashes)
}
