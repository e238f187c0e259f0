package state

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/expiry"
)

// edgeQueues holds one expiry queue for each edge type that has expiring edges.
//
// The edges of a bulk load must not expire before it is released, because other shards may not have their
// inverses yet. With separate queues, a sweep passes over any number of those edges without reading them. A load
// adds its entries directly to the store, so the queues must be reopened after the release.
type edgeQueues struct {
	store   kv.Reader
	meta    *metadata
	expired expiry.EntryFunc

	types  []graph.EdgeType // in ascending order
	queues []*expiry.Queue  // one for each element of types
}

func openEdgeQueues(store kv.Reader, meta *metadata, expired expiry.EntryFunc) (*edgeQueues, error) {
	types, err := codec.ExpiringTypes(store, meta.own)
	if err != nil {
		return nil, err
	}
	qs := &edgeQueues{store: store, meta: meta, expired: expired, types: types}
	for _, t := range types {
		q, err := expiry.Open(codec.EdgeExpiryKeys(meta.own, t), store, expired)
		if err != nil {
			return nil, err
		}
		qs.queues = append(qs.queues, q)
	}
	return qs, nil
}

// of returns the queue of a type, and creates it if necessary.
func (qs *edgeQueues) of(t graph.EdgeType) *expiry.Queue {
	i, found := slices.BinarySearch(qs.types, t)
	if !found {
		qs.types = slices.Insert(qs.types, i, t)
		qs.queues = slices.Insert(qs.queues, i, expiry.New(codec.EdgeExpiryKeys(qs.meta.own, t), qs.store, qs.expired))
	}
	return qs.queues[i]
}

func (qs *edgeQueues) add(x codec.EdgeExpiry) { qs.of(x.List.Type).Add(x.Slot(), x.Time, x.Name()) }

func (qs *edgeQueues) remove(x codec.EdgeExpiry) {
	qs.of(x.List.Type).Remove(x.Slot(), x.Time, x.Name())
}

// active returns the queues of the types that are not being loaded.
func (qs *edgeQueues) active() (queues []*expiry.Queue) {
	if !qs.meta.bulk.InProgress() {
		return qs.queues
	}
	for i, t := range qs.types {
		if !qs.meta.bulk.Locks(t) {
			queues = append(queues, qs.queues[i])
		}
	}
	return queues
}

// next returns a time before which no edge is due. The result may be expiry.Never.
func (qs *edgeQueues) next() int64 {
	next := int64(expiry.Never)
	for _, q := range qs.active() {
		next = min(next, q.Next())
	}
	return next
}

// mayBeDue reports whether an edge of type t in slot may be overdue. Only false is certain.
func (qs *edgeQueues) mayBeDue(t graph.EdgeType, slot uint16) bool {
	i, found := slices.BinarySearch(qs.types, t)
	return found && qs.queues[i].MayBeDue(slot, qs.meta.clock.Now)
}

// sweepSlot removes due entries of one slot. It returns 0 only if there are none.
func (qs *edgeQueues) sweepSlot(slot uint16) (removed int, err error) {
	for _, q := range qs.active() {
		removed, err = q.SweepSlot(slot, qs.meta.clock.Now, maxExpiredRows)
		if err != nil || removed > 0 {
			break
		}
	}
	return removed, err
}

func (qs *edgeQueues) pendingRows() (n int) {
	for _, q := range qs.queues {
		n += q.PendingRows()
	}
	return n
}

func (qs *edgeQueues) write(b kv.Batch) error {
	for _, q := range qs.queues {
		if err := q.WriteBatch(b); err != nil {
			return err
		}
	}
	return nil
}

func (qs *edgeQueues) committed() {
	for _, q := range qs.queues {
		q.BatchCommitted(qs.store)
	}
}
