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

// forEdge returns a hint if this node leads the shard of the source vertex id. Either end may store a symmetric
// edge, so such a write gets a hint only if the slot does not matter.
func (h hinter) forEdge(def *graph.EdgeTypeDef, id uint64) *pb.WriteHint {
	if def.Symmetric {
		return h.forAll()
	}
	return h.forVertex(def.ForwardList(id).Vertex)
}

// forCounter returns a hint if this node leads the shard of a metric. Clients do not compute the slot of a
// free-form key, so such a write gets a hint only if the slot does not matter.
func (h hinter) forCounter(c *graph.CounterRef) *pb.WriteHint {
	if c.Key != "" {
		return h.forAll()
	}
	return h.forVertex(c.Vertex)
}

func (h hinter) forVertex(v graph.Vertex) *pb.WriteHint {
	d := h.owners().OfSlot(graph.SlotOf(v))
	if d.Fraction() == 1 {
		return h.forAll()
	}
	if !h.node.Leads(d.Shard) {
		return nil
	}

	stringIDs := h.schema().StringIDs(v.Type)
	return &pb.WriteHint{
		FirstSlot: uint32(d.First),
		LastSlot:  uint32(d.Last),
		Seed:      slotSeed(v.Type, stringIDs),
		StringIds: stringIDs,
	}
}

// VertexTypeHashes returns what a client needs to compute the slot of any vertex.
func VertexTypeHashes(schema *graph.Schema) []*pb.VertexTypeHash {
	var hashes []*pb.VertexTypeHash
	for _, t := range schema.VertexTypes() {
		seed := slotSeed(t.ID, t.StringIDs)
		hashes = append(hashes, &pb.VertexTypeHash{Name: t.Name, Seed: seed, StringIds: t.StringIDs})
	}
	return hashes
}

// slotSeed returns the number that is hashed together with the IDs of a vertex type. It is not a secret.
func slotSeed(t graph.VertexType, stringIDs bool) uint64 {
	if stringIDs {
		return uint64(t) // See dictionary.Dictionary.StringID.
	}
	return t.HashSeed()
}
