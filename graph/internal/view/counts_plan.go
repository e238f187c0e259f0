package view

import (
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
)

// maxPlanColumns limits the memory of a CountsPlan and of its reader.
const maxPlanColumns = 32

// CountPackedColumns returns how many lookups at the start of qs can share a CountsPlan. Those read the same vertices,
// and need only their packed counts. The lookups must have IDs. w is the time window of their batch.
func CountPackedColumns(schema *graph.Schema, qs []graph.Lookup, w graph.Window) int {
	qs = qs[:min(len(qs), maxPlanColumns)]
	for i := range qs {
		q := &qs[i]
		if !isPacked(schema, q, w) || !q.SameVertices(&qs[0]) {
			return i
		}
	}
	return len(qs)
}

func isPacked(schema *graph.Schema, q *graph.Lookup, w graph.Window) bool {
	if q.ReadsPackedCount(w) {
		return true
	}
	return w.IsAll() && len(packedLabels(schema, q)) > 0
}

// packedLabels returns the labels whose packed counts answer q for all times, or nil if q must open its lists. Only the
// few labels that an edge type declares have packed counts, because each of them takes memory for every vertex.
func packedLabels(schema *graph.Schema, q *graph.Lookup) []string {
	def, ok := schema.EdgeTypeByID(q.List.Type)
	if !ok || len(def.AllowedLabels) > maxPackedLabels {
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

// A CountsPlan is the compiled form of columns that CountPackedColumns has grouped. It does not depend on their IDs, so
// it serves all pages that have those columns. It is not safe for concurrent use.
type CountsPlan struct {
	columns   []plannedColumn
	selection pagecache.Selection
}

type plannedColumn struct {
	lookup graph.Lookup // has no IDs
	count  int          // the column of the selection that has the metric, or the length of the list

	// The next columns of the selection have the counts of these labels, if isSelected is true. For the top labels,
	// the last is AllLabels.
	labels     []string
	isSelected bool
	ranker     *edgelist.LabelRanker // only for the top labels
}

// Reset removes all columns.
func (p *CountsPlan) Reset() {
	p.columns = p.columns[:0]
	p.selection.Reset()
}

// Add appends a valid column whose list has been resolved.
func (p *CountsPlan) Add(cache *pagecache.Cache, schema *graph.Schema, q graph.Lookup) {
	q.IDs = nil
	column := plannedColumn{lookup: q}
	if q.Kind == graph.LookupCounter {
		column.count = p.selection.Add(pagecache.MetricKey(q.List.Vertex, q.Metric))
		p.columns = append(p.columns, column)
		return
	}

	column.count = p.selection.Add(pagecache.MakeKey(&q.List, edgelist.PageID{}))
	column.labels = packedLabels(schema, &q)
	if q.Kind == graph.LookupTopLabels {
		column.ranker = edgelist.NewLabelRanker(column.labels)
		column.labels = append(slices.Clip(column.labels), AllLabels)
	}

	// All keys are made before the first count is cached, so that a table gets all their fields at once.
	column.isSelected = true
	for _, label := range column.labels {
		key, ok := cache.LabelKey(&q.List, label)
		if !ok { // The edge type has had too many labels.
			column.isSelected = false
			break
		}
		p.selection.Add(key)
	}
	p.columns = append(p.columns, column)
}

// Column returns the lookup of a column, without IDs.
func (p *CountsPlan) Column(i int) *graph.Lookup { return &p.columns[i].lookup }
