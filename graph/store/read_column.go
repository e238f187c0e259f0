package store

import (
	"context"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
)

// A column is a run of count or metric lookups that differ only in the vertex ID. Its types are validated
// once. Each lookup is a row, and the rows may belong to different shards. The columns of a request usually
// have the same vertices in the same order, so the view for a row is also chosen and checked only once.

// checkedRow is a vertex whose slot has passed the checks of readTxn.admit.
type checkedRow struct {
	vertex graph.Vertex
	slot   graph.Slot
	view   uint16 // index in readTxn.views
}

// maxColumnRows limits a column, so that its counts stay in the CPU's cache after pagecache.Cache.Touch.
const maxColumnRows = 128

// columnLen returns the length of the column that starts at qs[0], or 0 if that lookup is neither a
// metric nor the length of a whole list.
func columnLen(qs []graph.Lookup, window graph.Window) int {
	first := &qs[0]
	isLength := first.Kind == graph.LookupCount && window.IsAll()
	isNumber := isLength || first.Kind == graph.LookupCounter
	if !isNumber || first.Key != "" {
		return 0
	}
	qs = qs[:min(len(qs), maxColumnRows)]
	for i := 1; i < len(qs); i++ {
		q := &qs[i]
		sameValue := q.Kind == first.Kind && q.Metric == first.Metric && q.Key == ""
		sameEdges := q.List.Type == first.List.Type && q.List.Dir == first.List.Dir
		if !sameValue || !sameEdges || q.List.Vertex.Type != first.List.Vertex.Type {
			return i
		}
		if q.List.Vertex.ID > graph.MaxID { // The lookup fails when it is validated as the start of a column.
			return i
		}
	}
	return len(qs)
}

// rowView is like vertexView for row i of a column. It also reports whether the read was sampled.
func (tx *readTxn) rowView(ctx context.Context, i int, x graph.Vertex) (_ *view.View, sampled bool, err error) {
	var row checkedRow
	if i < len(tx.rows) && tx.rows[i].vertex == x {
		row = tx.rows[i]
	} else {
		row = checkedRow{vertex: x, slot: graph.SlotOf(x)}
		if row.view, err = tx.admit(ctx, row.slot); err != nil {
			return nil, false, err
		}
		if i <= len(tx.rows) { // Otherwise a view was replaced, which has discarded the earlier rows.
			tx.rows = append(tx.rows[:i], row)
		}
	}
	held := &tx.views[row.view]
	held.reads++
	return held.View, tx.countRead(row.slot, graph.HotKey{Vertex: x}), nil
}

// lookupCounts executes a column of edge counts without a label or a time window.
func (tx *readTxn) lookupCounts(
	ctx context.Context, schema *graph.Schema, qs []graph.Lookup, results []graph.LookupResult,
) error {
	list, err := resolveList(schema, qs[0].List)
	if err != nil {
		return err
	}
	column := view.NewCountColumn(tx.reader.replicas.PageCache(), list)
	for i := range qs {
		x := qs[i].List.Vertex
		v, sampled, err := tx.rowView(ctx, i, x)
		if err != nil {
			return err
		}
		n, err := column.Read(v, x.ID)
		if err != nil {
			return err
		}
		results[i].Value = int64(n)
		if sampled {
			list.Vertex = x
			tx.reader.replicas.Activity().ListCounted(list, n)
		}
	}
	return nil
}

// lookupMetrics executes a column of metrics.
func (tx *readTxn) lookupMetrics(
	ctx context.Context, schema *graph.Schema, qs []graph.Lookup, results []graph.LookupResult,
) error {
	ref := qs[0].Counter()
	if err := validateCounter(schema, &ref); err != nil {
		return err
	}
	column := view.NewMetricColumn(tx.reader.replicas.PageCache(), ref.Vertex.Type, ref.Metric)
	for i := range qs {
		ref.Vertex = qs[i].List.Vertex
		v, _, err := tx.rowView(ctx, i, ref.Vertex)
		if err != nil {
			return err
		}
		c, err := column.Read(v, ref.Vertex.ID)
		if err == nil && tx.hasExpired(c) {
			c, err = tx.readCounter(ctx, &ref)
		}
		if err != nil {
			return err
		}
		results[i].Found = c.Exists
		results[i].Value = c.Value
		results[i].Time = c.ExpireAt
	}
	return nil
}
