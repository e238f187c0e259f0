package store

import (
	"cmp"
	"context"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Lookup stores the result of qs[i] in results[i]. The time window applies only to edge counts.
// Lookups in the same list are cheaper if they are adjacent in qs.
func (r *Reader) Lookup(
	ctx context.Context, opts graph.ReadOptions, qs []graph.Lookup, window graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	if err := cmp.Or(graph.ValidateBatchSize("lookups", len(qs)), graph.ValidateWindow(window)); err != nil {
		return nil, err
	}
	tx, err := r.newReadTxn(opts, nil)
	if err != nil {
		return nil, err
	}
	defer tx.close()
	return tx.lookup(ctx, qs, window, results)
}

func (tx *readTxn) lookup(
	ctx context.Context, qs []graph.Lookup, window graph.Window, results []graph.LookupResult,
) (_ *graph.Token, err error) {
	b := lookupBatch{tx: tx, schema: tx.reader.meta.Schema(), window: window}
	for i := range qs {
		if results[i], err = b.read(ctx, &qs[i]); err != nil {
			return nil, err
		}
	}
	return tx.finish()
}

// lookupBatch holds the state of one Lookup call.
type lookupBatch struct {
	tx     *readTxn
	schema *graph.Schema
	window graph.Window
	// list is the edge list that the previous lookup opened, or nil. Older lists are not cached,
	// because reading another slot may release the view that they depend on.
	list *edgelist.List
	key  graph.ListKey
}

func (b *lookupBatch) read(ctx context.Context, q *graph.Lookup) (graph.LookupResult, error) {
	if q.Kind == graph.LookupCounter {
		b.list = nil
		return b.readCounter(ctx, q.Counter())
	}
	if b.list == nil || b.key != q.List {
		b.list, b.key = nil, q.List
		key, err := resolveList(b.schema, q.List)
		if err != nil {
			return graph.LookupResult{}, err
		}
		v, err := b.tx.vertexView(ctx, key.Vertex)
		if err != nil {
			return graph.LookupResult{}, err
		}
		if q.Kind == graph.LookupCount && b.window.IsAll() {
			n, err := v.Count(key)
			return graph.LookupResult{Value: int64(n)}, err
		}
		if b.list, err = v.List(key); err != nil {
			return graph.LookupResult{}, err
		}
	}
	result, err := lookupInList(b.list, q, b.window)
	if err != nil {
		return result, b.tx.listError(err, q.List)
	}
	return result, nil
}

func (b *lookupBatch) readCounter(ctx context.Context, ref graph.CounterRef) (graph.LookupResult, error) {
	if graph.ValidateCounter(b.schema, "", &ref, false) != nil { // Build the field path only on failure.
		return graph.LookupResult{}, graph.ValidateCounter(b.schema, "counter", &ref, false)
	}
	c, err := b.tx.readCounter(ctx, ref)
	return graph.LookupResult{Found: c.Exists, Value: c.Value, Time: c.ExpireAt}, err
}

func lookupInList(list *edgelist.List, q *graph.Lookup, window graph.Window) (graph.LookupResult, error) {
	switch q.Kind {
	case graph.LookupCount:
		if window.IsAll() {
			return graph.LookupResult{Value: int64(list.Count())}, nil
		}
		n, err := list.CountWindow(window.Since, window.Until)
		return graph.LookupResult{Value: int64(n)}, err
	case graph.LookupExists:
		found, err := list.Has(q.Neighbor)
		return graph.LookupResult{Found: found}, err
	case graph.LookupEdge:
		e, found, err := list.Get(q.Neighbor)
		return graph.LookupResult{Found: found, Time: e.Time, Props: e.Props}, err
	}
	return graph.LookupResult{}, graph.Invalidf("kind", "a supported lookup kind", "unknown lookup kind %d", q.Kind)
}
