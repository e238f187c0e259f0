package store

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
)

// lookupPackedCounts executes columns that graph.CountPackedColumns has grouped. It validates each column once. It
// then chooses a view and finds the cached counts once for each row. The rows may belong to different shards.
func (tx *readTxn) lookupPackedCounts(
	ctx context.Context, schema *graph.Schema, columns []graph.Lookup, results []graph.LookupResult,
) error {
	if err := tx.selectColumns(schema, columns); err != nil {
		return err
	}

	ids := columns[0].IDs
	vertexType := columns[0].List.Vertex.Type
	for row, id := range ids {
		if row%pagecache.PrefetchRows == 0 {
			tx.rowReader.Prefetch(vertexType, ids[row:])
		}

		x := graph.Vertex{Type: vertexType, ID: id}
		if err := tx.readRow(ctx, x, columns, results[row:]); err != nil {
			return err
		}
	}
	return nil
}

// selectColumns validates the columns and prepares tx.rowReader for them.
func (tx *readTxn) selectColumns(schema *graph.Schema, columns []graph.Lookup) error {
	tx.rowReader.Reset(tx.reader.replicas.PageCache())
	highest := slices.Max(columns[0].IDs) // If this ID is valid, so are the others.

	for i := range columns {
		q := &columns[i]
		q.List.Vertex.ID = highest

		if q.Kind == graph.LookupCounter {
			ref := q.Counter()
			if err := validateCounter(schema, &ref); err != nil {
				return err
			}
			tx.rowReader.AddMetric(ref.Vertex.Type, ref.Metric)
			continue
		}

		list, err := resolveList(schema, q.List)
		if err != nil {
			return err
		}
		q.List = list
		tx.rowReader.AddCount(list)
	}
	return nil
}

// readRow reads the counts of one vertex. The result of the first column is results[0], and those of the others
// follow at intervals of a column's length.
func (tx *readTxn) readRow(
	ctx context.Context, x graph.Vertex, columns []graph.Lookup, results []graph.LookupResult,
) error {
	slot := graph.SlotOf(x)
	held, err := tx.admit(ctx, slot)
	if err != nil {
		return err
	}
	held.reads += uint64(len(columns))

	values, err := tx.rowReader.Read(held.View, x, slot)
	if err != nil {
		return err
	}

	for i, value := range values {
		q := &columns[i]
		if tx.hasExpired(value) {
			if value, err = tx.readCounter(ctx, &graph.CounterRef{Vertex: x, Metric: q.Metric}); err != nil {
				return err
			}
		}

		result := &results[i*len(q.IDs)]
		result.Found = value.Exists
		result.Value = value.Value
		result.Time = value.ExpireAt

		if tx.sampler.count(tx.reader.replicas, slot, graph.HotKey{Vertex: x}) && q.Kind == graph.LookupCount {
			q.List.Vertex = x
			tx.reader.replicas.Activity().ListCounted(q.List, uint64(value.Value))
		}
	}
	return nil
}
