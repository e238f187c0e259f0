package view

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv/invariants"
)

// A CountsReader reads the edge counts and metrics of many vertices of one type. The vertices may belong to any
// shards of the node. It is not safe for concurrent use.
type CountsReader struct {
	rows  []pagecache.Row
	views []*View // of each row

	keys   []pagecache.Key // of each column
	counts [pagecache.MaxRows]pagecache.RowCounts
	packed pagecache.CountsReader
	// The vertices without a hot row are missed, and their indexes in rows are missedAt.
	missed   []pagecache.Row
	missedAt []int
}

// Clear removes all rows.
func (r *CountsReader) Clear() {
	clear(r.views)
	r.rows = r.rows[:0]
	r.views = r.views[:0]
}

// Add appends a row for a vertex, which is read from v. There may be up to pagecache.MaxRows rows.
func (r *CountsReader) Add(v *View, id, hash uint64) {
	r.views = append(r.views, v)
	r.rows = append(r.rows, pagecache.Row{
		ID:       id,
		Hash:     hash,
		Version:  v.cacheVersion,
		Epoch:    v.rowEpoch,
		Position: v.Position,
	})
}

// Read stores the result of column c and row i in results[c*stride+i], as of the view's Now. It does not report
// edge counts to Activity.
func (r *CountsReader) Read(columns []graph.Lookup, results []graph.LookupResult, stride int) error {
	r.keys = r.keys[:0]
	for c := range columns {
		r.keys = append(r.keys, countKey(&columns[c]))
	}

	found := r.views[0].publisher.cache.HotRows.Read(r.rows, r.keys, &r.counts)
	r.missed = r.missed[:0]
	r.missedAt = r.missedAt[:0]
	for i := range r.rows {
		if found>>i&1 == 0 {
			r.missed = append(r.missed, r.rows[i])
			r.missedAt = append(r.missedAt, i)
			continue
		}

		for c := range columns {
			setCount(&results[c*stride+i], columns[c].Kind, r.counts[i][c])
			if invariants.Slow {
				r.views[i].assertHotCount(columns[c], r.rows[i].ID, r.counts[i][c])
			}
		}
	}

	if len(r.missed) == 0 {
		return nil
	}
	return r.readMissed(columns, results, stride)
}

// readMissed combines the packed counts of r.missed with their unwritten changes, and fills their hot rows.
func (r *CountsReader) readMissed(columns []graph.Lookup, results []graph.LookupResult, stride int) error {
	cache := r.views[0].publisher.cache
	r.packed.Reset(cache, r.missed)
	for c := range columns {
		q := columns[c]
		for j, cached := range r.packed.Column(r.keys[c]) {
			i := r.missedAt[j]
			q.List.Vertex.ID = r.rows[i].ID
			if err := r.views[i].readCountResult(&q, cached, &results[c*stride+i]); err != nil {
				return err
			}
		}
	}

	if len(columns) > pagecache.MaxRowCounts {
		return nil
	}
	for _, i := range r.missedAt {
		for c := range columns {
			r.counts[i][c] = countOf(&results[c*stride+i], columns[c].Kind)
		}
		slot := graph.SlotOfHash(r.rows[i].Hash)
		cache.HotRows.Fill(&r.rows[i], r.keys, &r.counts[i], &r.views[i].publisher.last[slot])
	}
	return nil
}

// readCountResult executes q, whose count in v.Snapshot is cached or pagecache.UnknownCount.
func (v *View) readCountResult(q *graph.Lookup, cached uint64, result *graph.LookupResult) error {
	if q.Kind == graph.LookupCount {
		n, err := v.count(&q.List, cached)
		result.Value = int64(n)
		return err
	}

	ref := q.Counter()
	c, err := v.metric(&ref, cached)
	result.Found = c.Exists
	result.Value = c.Value
	result.Time = c.ExpireAt
	return err
}

func countKey(q *graph.Lookup) pagecache.Key {
	if q.Kind == graph.LookupCount {
		return pagecache.MakeKey(&q.List, edgelist.PageID{})
	}
	return pagecache.MetricKey(q.List.Vertex, q.Metric)
}

// countOf encodes a result as package pagecache holds it; see metricCount. setCount is its inverse.
func countOf(result *graph.LookupResult, kind graph.LookupKind) uint64 {
	switch {
	case result.Value < 0 || result.Time != 0:
		return pagecache.UnknownCount
	case kind == graph.LookupCounter && result.Found:
		return uint64(result.Value) + 1
	}
	return uint64(result.Value)
}

func setCount(result *graph.LookupResult, kind graph.LookupKind, n uint64) {
	if kind == graph.LookupCounter {
		result.Found = n > 0
		n = max(n, 1) - 1
	}
	result.Value = int64(n)
}
