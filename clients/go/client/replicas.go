package client

import (
	"slices"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// listOwner returns the vertex whose lists a request reads, or nil if there is no single such vertex.
func listOwner(req any) *pb.Vertex {
	switch req := req.(type) {
	case *pb.GetVerticesRequest:
		return req.GetViewer()
	case *pb.ListEdgesRequest:
		return req.GetVertex()
	case *pb.HasEdgeRequest:
		return req.GetSrc()
	case *pb.GetEdgeRequest:
		return req.GetSrc()
	}
	return nil
}

// replicaGroups divides the ready nodes by the slots that they have announced. It is replaced whenever the nodes or
// their announcements change. That happens once per node while a client starts, so each slot gets its group only
// when a read needs it. The lock of the nodeSet guards all fields.
type replicaGroups struct {
	ready  *nodeGroup
	hashes map[string]slotHash // by vertex type
	groups []*nodeGroup        // Slots with the same nodes share a group, and thus a streak.
	bySlot [lastSlot + 1]*nodeGroup
}

// newReplicaGroups returns nil if there is no choice to make, so that such clients do not compute slots.
func newReplicaGroups(ready *nodeGroup) *replicaGroups {
	lacksSlots := func(n *node) bool { return n.announcement != nil && !n.announces(0, lastSlot) }
	if len(ready.nodes) < 2 || !slices.ContainsFunc(ready.nodes, lacksSlots) {
		return nil
	}

	r := &replicaGroups{ready: ready, hashes: map[string]slotHash{}, groups: []*nodeGroup{ready}}
	for _, n := range ready.nodes {
		for _, t := range n.announcement.GetVertexTypes() {
			r.hashes[t.Name] = slotHash{t.Seed, t.StringIds}
		}
	}
	return r
}

// find returns the nodes that should read the lists of v, or nil if its slot is unknown. r and v may be nil.
func (r *replicaGroups) find(v *pb.Vertex) *nodeGroup {
	if r == nil {
		return nil
	}
	hash, ok := r.hashes[v.GetType()]
	if !ok {
		return nil
	}

	slot := hash.slot(v.GetId())
	if r.bySlot[slot] == nil {
		r.bySlot[slot] = r.groupOf(slot)
	}
	return r.bySlot[slot]
}

// groupOf returns the nodes that announce a slot, or all nodes if none does. A node without an announcement belongs
// to every group. It may be a gateway, which must keep its share of the reads.
func (r *replicaGroups) groupOf(slot uint32) *nodeGroup {
	isReplica := func(n *node) bool { return n.announces(slot, slot) }
	if !slices.ContainsFunc(r.ready.nodes, isReplica) {
		return r.ready
	}

	var nodes []*node
	for _, n := range r.ready.nodes {
		if n.announcement == nil || isReplica(n) {
			nodes = append(nodes, n)
		}
	}

	for _, g := range r.groups {
		if slices.Equal(g.nodes, nodes) {
			return g
		}
	}
	g := &nodeGroup{nodes: nodes}
	r.groups = append(r.groups, g)
	return g
}

// announces reports whether one of the ranges that n has announced contains the slots from first to last.
func (n *node) announces(first, last uint32) bool {
	return slices.ContainsFunc(n.announcement.GetSlots(), func(r *pb.SlotRange) bool {
		return r.First <= first && last <= r.Last
	})
}
