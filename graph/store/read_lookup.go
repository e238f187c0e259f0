package store

import (
	"cmp"
	"context"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Lookup stores the result of qs[i] in results[i]. The window applies only to counts. Lookups in
// the same list are cheaper if they are adjacent.
func (r *Reader) Lookup(
	ctx context.Context, opts graph.ReadOptions, qs []graph.Lookup, window graph.Window, results []graph.LookupResult,
) (string, error) {
	if err := cmp.Or(graph.ValidateBatchSize("lookups", len(qs)), graph.ValidateWindow(window)); err != nil {
		return "", err
	}
	tx, err := r.newReadTxn(opts, "")
	if err != nil {
		return "", err
	}
	defer tx.close()
	schema := r.meta.Schema()
	var list *edgelist.List // the list of the previous lookup, if any
	for i := range qs {
		q := &qs[i]
		if q.Kind == graph.LookupMetric {
			list = nil // Reading a counter may release the list's view.
			if results[i], err = tx.lookupMetric(ctx, schema, q); err != nil {
				return "", err
			}
			continue
		}
		if list == nil || q.List != qs[i-1].List {
			key, err := schema.Resolve(q.List)
			if err != nil {
				return "", err
			}
			if list, err = tx.openList(ctx, key); err != nil {
				return "", err
			}
		}
		if results[i], err = lookupInList(list, q, window); err != nil {
			return "", tx.listError(err, q.List)
		}
	}
	return tx.finish()
}

func (tx *readTxn) lookupMetric(ctx context.Context, schema *graph.Schema, q *graph.Lookup) (graph.LookupResult, error) {
	ref := graph.CounterRef{Vertex: q.List.Vertex, Metric: q.Metric}
	if err := graph.ValidateCounter(schema, "", &ref, false); err != nil { // An empty field path does not allocate.
		return graph.LookupResult{}, graph.ValidateCounter(schema, "counter", &ref, false)
	}
	c, err := tx.readCounter(ctx, ref)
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
		found, err := list.Has(q.Peer)
		return graph.LookupResult{Found: found}, err
	case graph.LookupEdge:
		e, found, err := list.Get(q.Peer)
		return graph.LookupResult{Found: found, Time: e.Time, Props: e.Props}, err
	}
	return graph.LookupResult{}, graph.Invalidf("kind", "a lookup kind", "unknown kind %d", q.Kind)
}
