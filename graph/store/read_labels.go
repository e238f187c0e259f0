package store

import (
	"context"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
)

// typicalLabelBytes is the encoded size of a short label and its count.
const typicalLabelBytes = 10

// declaredLabels returns the labels whose packed counts answer q, or nil if q must open its lists. Only the few labels
// that an edge type declares have packed counts, because each of them takes memory for every vertex.
func declaredLabels(schema *graph.Schema, q *graph.Lookup, window graph.Window) []string {
	def, ok := schema.EdgeTypeByID(q.List.Type)
	if !ok || !window.IsAll() || len(def.AllowedLabels) > view.MaxPackedLabels {
		return nil
	}

	if q.Kind == graph.LookupTopLabels && !q.AllVariants {
		return def.AllowedLabels
	}
	if i := slices.Index(def.AllowedLabels, q.Key); q.Kind == graph.LookupCount && i >= 0 {
		return def.AllowedLabels[i : i+1]
	}
	return nil
}

// lookupDeclaredLabels executes a column for which declaredLabels has returned labels.
func (tx *readTxn) lookupDeclaredLabels(
	ctx context.Context, schema *graph.Schema, column *graph.Lookup, labels []string, results []graph.LookupResult,
) error {
	if err := resolveColumn(schema, column, slices.Max(column.IDs)); err != nil {
		return err
	}

	var encoded []byte // The top labels of all rows share this buffer.
	if column.Kind == graph.LookupTopLabels {
		encoded = make([]byte, 0, len(column.IDs)*len(labels)*typicalLabelBytes)
		labels = append(slices.Clip(labels), view.AllLabels)
	}

	for i := 0; i < len(column.IDs); {
		if _, err := tx.admitRows(ctx, column.List.Vertex.Type, column.IDs[i:], 1); err != nil {
			return err
		}
		rows, err := tx.countsReader.ReadLabels(column.List, labels)
		if err != nil {
			return err
		}

		for r := range rows {
			row := &rows[r]
			result := &results[i+r]
			switch {
			case row.Known && column.Kind == graph.LookupCount:
				result.Value = int64(row.Counts[0])
			case row.Known && hasOnly(row, labels):
				encoded = setTopLabels(result, encoded, row, labels, int(column.Limit))
			default:
				q := column.Row(i + r)
				if err := tx.readSummary(ctx, tx.countsReader.View(r), &q, graph.AllTime(), result); err != nil {
					return err
				}
			}
		}
		i += len(rows)
	}

	tx.sampleColumn(column, results[:len(column.IDs)])
	return nil
}

// hasOnly reports whether a list has no labels other than the given ones, the last of which is view.AllLabels. An edge
// keeps a label that has been removed from the schema.
func hasOnly(row *view.LabelRow, labels []string) bool {
	last := len(labels) - 1
	var sum uint64
	for _, n := range row.Counts[:last] {
		sum += n
	}
	return sum == row.Counts[last]
}

// setTopLabels sets result from a row for which hasOnly is true. It appends the encoded labels to buf, and returns it.
func setTopLabels(result *graph.LookupResult, buf []byte, row *view.LabelRow, labels []string, limit int) []byte {
	counts := make([]edgelist.LabelCount, 0, view.MaxPackedLabels)
	for i, label := range labels[:len(labels)-1] {
		if row.Counts[i] > 0 {
			counts = append(counts, edgelist.LabelCount{Label: label, Count: row.Counts[i]})
		}
	}

	result.Value = int64(row.Edges)
	top, other := edgelist.RankLabels(counts, limit)
	return result.SetTopLabels(buf, top, other)
}
