package store

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
)

// lookupPackedCounts executes columns that graph.CountPackedColumns has grouped. It validates each column once, and
// then reads them for several vertices at a time. The vertices may belong to different shards.
func (tx *readTxn) lookupPackedCounts(
	ctx context.Context, schema *graph.Schema, columns []graph.Lookup, results []graph.LookupResult,
) error {
	ids := columns[0].IDs
	highest := slices.Max(ids)
	for i := range columns {
		if err := resolveColumn(schema, &columns[i], highest); err != nil {
			return err
		}
	}

	for done := 0; done < len(ids); {
		n, err := tx.admitRows(ctx, columns[0].List.Vertex.Type, ids[done:], len(columns))
		if err != nil {
			return err
		}
		if err := tx.countsReader.Read(columns, results[done:], len(ids)); err != nil {
			return err
		}
		done += n
	}

	for i := range columns {
		tx.sampleColumn(&columns[i], results[i*len(ids):][:len(ids)])
	}
	return nil
}

// resolveColumn validates a column and resolves its list. If the highest of its IDs is valid, so are the others.
func resolveColumn(schema *graph.Schema, q *graph.Lookup, highest uint64) (err error) {
	q.List.Vertex.ID = highest
	if q.Kind == graph.LookupCounter {
		ref := q.Counter()
		return validateCounter(schema, &ref)
	}

	q.List, err = resolveList(schema, q.List)
	return err
}

// admitRows makes the leading ids the rows of tx.countsReader, and returns their number. Only the first may acquire
// a view, because that can release the views of the others.
func (tx *readTxn) admitRows(ctx context.Context, t graph.VertexType, ids []uint64, reads int) (n int, err error) {
	tx.countsReader.Clear()
	for ; n < min(len(ids), pagecache.MaxRows); n++ {
		hash := graph.Vertex{Type: t, ID: ids[n]}.Hash()
		slot := graph.SlotOfHash(hash)

		held := tx.admitHeld(slot)
		if held == nil && n > 0 {
			break
		}
		if held == nil {
			if held, err = tx.admit(ctx, slot); err != nil {
				return 0, err
			}
		}

		held.reads += uint64(reads)
		tx.countsReader.Add(held.View, ids[n], hash)
	}
	return n, nil
}

// sampleColumn samples the reads of a column.
func (tx *readTxn) sampleColumn(q *graph.Lookup, results []graph.LookupResult) {
	replicas := tx.reader.replicas
	for i := range results {
		if tx.sampler.skip() {
			continue
		}

		list := q.Row(i).List
		tx.sampler.record(replicas, graph.SlotOf(list.Vertex), graph.HotKey{Vertex: list.Vertex})
		if q.Kind == graph.LookupCount && q.Key == "" {
			replicas.Activity().ListCounted(list, uint64(results[i].Value))
		}
	}
}
