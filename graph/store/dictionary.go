package store

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/pointread"
)

// LookupIDs sets internal[i] to the integer ID of the string ids[i]. An unknown or erased string
// yields the ID of StringID.Placeholder.
func (r *Reader) LookupIDs(ctx context.Context, opts graph.ReadOptions, ids []graph.StringID, internal []uint64) error {
	return readDictionary(ctx, r, opts, ids, graph.StringID.Slot, func(i int, v *view.View, rows kv.Reader) error {
		vertex, row, err := codec.FindStringID(ids[i], func(x graph.Vertex) (codec.StringIDRow, error) {
			return v.StringIDRow(rows, x)
		})
		mustIntern := ids[i].ForWrite && row.IsRetired()
		if row.Text() == "" || mustIntern {
			vertex = ids[i].Placeholder()
		}
		internal[i] = vertex.ID
		return err
	})
}

// LookupStrings sets texts[i] to the string ID of vertices[i], or to "" if it has none.
func (r *Reader) LookupStrings(
	ctx context.Context, opts graph.ReadOptions, vertices []graph.Vertex, texts []string,
) error {
	return readDictionary(ctx, r, opts, vertices, graph.SlotOf, func(i int, v *view.View, rows kv.Reader) error {
		if v.Schema.VertexTypeDropped(vertices[i].Type) {
			return fmt.Errorf(
				"the request uses an outdated schema and refers to a vertex type that has been dropped: %w",
				graph.ErrNotFresh)
		}

		row, err := v.StringIDRow(rows, vertices[i])
		texts[i] = row.Text()
		return err
	})
}

// readDictionary calls read with the index of each item, the view of its slot, and a reader of that view's snapshot.
func readDictionary[T any](
	ctx context.Context, r *Reader, opts graph.ReadOptions, items []T, slotOf func(T) graph.Slot,
	read func(i int, v *view.View, rows kv.Reader) error,
) error {
	if err := graph.ValidateBatchSize("ids", len(items)); err != nil {
		return err
	}

	tx := r.newReadTxn(opts, nil)
	defer tx.close()

	var rows pointread.Reader
	defer rows.Close()
	for _, next := range inSlotOrder(items, slotOf) {
		v, err := tx.slotView(ctx, next.slot, graph.HotKey{})
		if err != nil {
			return err
		}

		rows.Use(v.Snapshot)
		if err := read(next.index, v, &rows); err != nil {
			return err
		}
	}

	_, err := tx.finish()
	return err
}

// InternIDs is like LookupIDs, but assigns integer IDs to unknown strings. A string gets a
// placeholder ID only if hash collisions leave no free integer for it. InternIDs is idempotent. A
// failed call may have assigned some IDs.
func (w *Writer) InternIDs(ctx context.Context, ids []graph.StringID, internal []uint64) error {
	if err := graph.ValidateBatchSize("ids", len(ids)); err != nil {
		return err
	}
	for _, id := range ids {
		if err := graph.ValidateStringID("id", id.Text); err != nil {
			return err
		}
	}

	if err := w.admit(ctx, false); err != nil {
		return err
	}

	batches := w.proposeByShard(ctx, len(ids), func(i int) graph.Slot { return ids[i].Slot() },
		func(indexes []int) []byte { return codec.EncodeIntern(ids, indexes) })

	for _, b := range batches {
		res, err := b.wait(ctx, w.replicas)
		if err != nil {
			return err
		}

		assigned := res.(codec.InternResult).IDs
		for j, i := range b.indexes {
			if j == len(assigned) {
				return w.errNotOwned(b.shard, ids[i].Slot())
			}
			internal[i] = assigned[j]
		}
	}

	return nil
}
