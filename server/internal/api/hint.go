package api

import (
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

type shardLeader interface {
	// Leads reports whether this node leads a shard.
	Leads(shard uint32) bool
}

// hinter tells clients which writes this node can apply without forwarding them.
type hinter struct {
	schema schemaFunc
	owners func() graph.Owners
	node   shardLeader
}

// forAll returns a hint if this node leads every shard.
func (h hinter) forAll() *pb.WriteHint {
	for _, d := range h.owners() {
		if !h.node.Leads(d.Shard) {
			return nil
		}
	}
	return &pb.WriteHint{LastSlot: graph.NumSlots - 1}
}

// forEdge returns a hint if this node leads the shard of the source vertex id. Clients cannot compute the slot
// of a string ID, and either end may store a symmetric edge. Such writes get a hint only if the slot does not matter.
func (h hinter) forEdge(def *graph.EdgeTypeDef, id uint64) *pb.WriteHint {
	src := def.ForwardList(id).Vertex
	d := h.owners().OfSlot(graph.SlotOf(src))
	if h.schema().StringIDs(src.Type) || def.Symmetric || d.Fraction() == 1 {
		return h.forAll()
	}
	if !h.node.Leads(d.Shard) {
		return nil
	}
	return &pb.WriteHint{FirstSlot: uint32(d.First), LastSlot: uint32(d.Last), Seed: src.Type.HashSeed()}
}
