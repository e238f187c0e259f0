package load

import (
	"hash/maphash"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// edgeOrder finds the batches that write the same edge. Such batches must not be in flight
// together: if the earlier write failed and the later one succeeded, the retry would reverse their
// order. Edges are compared only by hash. That is safe, because a hash collision merely delays a
// batch.
type edgeOrder struct {
	seed maphash.Seed
	last map[uint64]uint64 // sequence number of the last incomplete batch that writes each edge
}

func newEdgeOrder() edgeOrder { return edgeOrder{maphash.MakeSeed(), map[uint64]uint64{}} }

func (o edgeOrder) hash(m *lianav1.Mutation) uint64 {
	return maphash.Comparable(o.seed, [2]string{m.GetSrcId(), m.GetDstId()})
}

// add records a batch and returns how many batches must have completed before it may be sent.
func (o edgeOrder) add(sequence uint64, b *Batch) (completed uint64) {
	for _, m := range b.Mutations {
		edge := o.hash(m)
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
		if edge := o.hash(m); o.last[edge] == sequence {
			delete(o.last, edge)
		}
	}
}
