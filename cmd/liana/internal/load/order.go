package load

import (
	"hash/maphash"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// edgeOrder finds the batches that write the same edge. Such batches must not be in flight
// together, because the server could apply them in either order. Edges are compared only by hash.
// That is safe, because a hash collision merely delays a batch.
type edgeOrder struct {
	seed maphash.Seed
	last map[uint64]uint64 // sequence number of the last incomplete batch that writes each edge
}

func newEdgeOrder() edgeOrder { return edgeOrder{maphash.MakeSeed(), map[uint64]uint64{}} }

func (o edgeOrder) hash(a, b string) uint64 { return maphash.Comparable(o.seed, [2]string{a, b}) }

// key ignores the direction of a mutation, because both directions of a symmetric type are one edge.
func (o edgeOrder) key(m *lianav1.Mutation) uint64 {
	return o.hash(min(m.GetSrcId(), m.GetDstId()), max(m.GetSrcId(), m.GetDstId()))
}

// add records a batch and returns how many batches must have completed before it may be sent.
func (o edgeOrder) add(sequence uint64, b *Batch) (completed uint64) {
	for _, m := range b.Mutations {
		edge := o.key(m)
		if earlier, ok := o.last[edge]; ok && earlier != sequence {
			completed = max(completed, earlier+1)
		}
		o.last[edge] = sequence
	}
	return completed
}

// remove forgets a batch that has completed.
func (o edgeOrder) remove(sequence uint64, b *Batch) {
	for _, m := range b.Mutations {
		if edge := o.key(m); o.last[edge] == sequence {
			delete(o.last, edge)
		}
	}
}
