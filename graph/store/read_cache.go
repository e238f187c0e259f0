package store

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
)

// ReadFills reads the data that a cache needs to populate its entries. It stores the result of
// requests[i] in fills[i].
func (r *Reader) ReadFills(ctx context.Context, requests []graph.FillRequest, fills []graph.Fill) error {
	if err := graph.ValidateFills(requests); err != nil {
		return err
	}
	tx := r.newReadTxn(graph.ReadOptions{}, nil)
	defer tx.close()
	return tx.readFills(ctx, requests, fills)
}

func (tx *readTxn) readFills(ctx context.Context, requests []graph.FillRequest, fills []graph.Fill) error {
	for i := range requests {
		req := &requests[i]
		tx.required.minPosition = req.MinPosition
		v, err := tx.vertexView(ctx, req.List.Vertex)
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

// LastChanges sets positions[i] to an upper bound on the position of the last change to
// slots[i]. It reads the shard at the consistency given by opts. The bounds account for all of the
// shard's changes through head.Position.
func (r *Reader) LastChanges(
	ctx context.Context, opts graph.ReadOptions, id uint32, slots []graph.Slot, positions []graph.Position,
) (head graph.ShardHead, err error) {
	tx := r.newReadTxn(opts, nil)
	defer tx.close()

	var v *view.View
	for i, slot := range slots {
		if slot >= graph.NumSlots {
			return head, graph.Invalidf("slots", fmt.Sprintf("0 to %d", graph.NumSlots-1),
				"slot %d is out of range", slot)
		}

		// A poll has thousands of slots. Without a token, one view is recent enough for all of them.
		if v == nil || opts.Token != nil || !v.Publisher().Readable(slot) {
			if v, err = tx.shardView(ctx, id, slot); err != nil {
				return head, err
			}
		}
		if !v.Serves(slot) {
			return head, r.errNotServed(v, slot)
		}

		if i == 0 {
			head = graph.ShardHead{Position: v.Position, SchemaVersion: v.Schema.Version}
		}
		positions[i] = v.Publisher().LastChange(slot)
	}

	_, err = tx.finish()
	return head, err
}
