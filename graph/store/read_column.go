package store

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
)

// lookupPackedCounts executes columns that graph.CountPackedColumns has grouped. It validates each column once. It
// then chooses a view and finds the cached counts once for each vertex. The vertices may belong to different shards.
func (tx *readTxn) lookupPackedCounts(
	ctx context.Context, schema *graph.Schema, columns []graph.Lookup, results []graph.LookupResult,
) error {
	if err := tx.selectColumns(schema, columns); err != nil {
		return err
	}

	ids := columns[0].IDs
	vertexType := columns[0].List.Vertex.Type
	for i, id := range ids {
		if i%pagecache.PrefetchVertices == 0 {
			tx.countsReader.Prefetch(vertexType, ids[i:])
		}

		x := graph.Vertex{Type: vertexType, ID: id}
		if err := tx.readCounts(ctx, x, columns, results[i:]); err != nil {
			return err
		}
	}
	return nil
}

// selectColumns validates the columns and prepares tx.countsReader for them.
func (tx *readTxn) selectColumns(schema *graph.Schema, columns []graph.Lookup) error {
	tx.countsReader.Reset(tx.reader.replicas.PageCache())
	highest := slices.Max(columns[0].IDs) // If this ID is valid, so are the others.

	for i := range columns {
		q := &columns[i]
		q.List.Vertex.ID = highest

		if q.Kind == graph.LookupCounter {
			ref := q.Counter()
			if err := validateCounter(schema, &ref); err != nil {
				return err
			}
			tx.countsReader.AddMetric(ref.Vertex.Type, ref.Metric)
			continue
		}

		list, err := resolveList(schema, q.List)
		if err != nil {
			return err
		}
		q.List = list
		tx.countsReader.AddCount(list)
	}
	return nil
}

// readCounts reads the counts of one vertex. The result of the first column is results[0], and those of the others
// follow at intervals of a column's length.
func (tx *readTxn) readCounts(
	ctx context.Context, x graph.Vertex, columns []graph.Lookup, results []graph.LookupResult,
) error {
	slot := graph.SlotOf(x)
	held, err := tx.admit(ctx, slot)
	if err != nil {
		return err
	}
	held.reads += uint64(len(columns))

	values, err := tx.countsReader.Read(held.View, x, slot)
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
