package store

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
)

// ReadFills reads the data that a cache needs to populate its entries. It stores the result of
// requests[i] in fills[i].
func (r *Reader) ReadFills(ctx context.Context, requests []graph.FillRequest, fills []graph.Fill) error {
	if err := graph.ValidateFills(requests); err != nil {
		return err
	}
	tx := &readTxn{reader: r, level: graph.AtLeastAsFresh, observed: graph.Token{Timeline: r.meta.Timeline()}}
	defer tx.close()
	return tx.readFills(ctx, requests, fills)
}

func (tx *readTxn) readFills(ctx context.Context, requests []graph.FillRequest, fills []graph.Fill) error {
	for i := range requests {
		req := &requests[i]
		tx.minPos = req.MinPosition
		v, err := tx.slotView(ctx, graph.SlotOf(req.List.Vertex))
		if err != nil {
			return err
		}
		if err := v.Fill(req, &fills[i]); err != nil {
			return err
		}
	}
	_, err := tx.finish() // Data read from an invalidated view must not be cached.
	return err
}

// LastChanges sets positions[i] to an upper bound on the sequence number of the last change to
// slots[i]. This node must lead shard id. The read is linearizable, so it reflects all previously
// acknowledged writes. The returned timeline is an ID that changes when a backup is restored.
func (r *Reader) LastChanges(ctx context.Context, id uint32, slots []graph.Slot, positions []uint64) (timeline uint64, err error) {
	rep, err := r.replicas.Lookup(id)
	if err != nil {
		return 0, err
	}
	for _, slot := range slots {
		if slot >= graph.NumSlots {
			return 0, graph.Invalidf("slots", fmt.Sprintf("0 to %d", graph.NumSlots-1), "slot %d is out of range", slot)
		}
		if err := rep.Views.WaitReadable(ctx, slot); err != nil {
			return 0, err
		}
	}
	if err := rep.ReadIndex(ctx); err != nil {
		return 0, r.replicas.WithLeaderHint(id, err)
	}
	v, err := rep.Views.Acquire()
	if err != nil {
		return 0, fmt.Errorf("shard %d: %w", id, err)
	}
	defer v.Release()
	for i, slot := range slots {
		if !v.Serves(slot) {
			return 0, r.errNotServed(v, slot)
		}
		positions[i] = rep.Views.LastChange(slot)
	}
	return v.Timeline, nil
}
