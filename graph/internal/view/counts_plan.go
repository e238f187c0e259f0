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
func CountPackedColumns(cache *pagecache.Cache, schema *graph.Schema, qs []graph.Lookup, w graph.Window) int {
	return countColumns(qs, func(q *graph.Lookup) bool {
		if isPacked(schema, q, w) {
			return true
		}

		// The records already have room for a label that is copied from other nodes.
		return q.Kind == graph.LookupCount && w.IsAll() && !q.AllVariants && cache.HasLabel(&q.List, q.Key)
	})
}

// CountCopiedColumns is like CountPackedColumns for the counts of all times that can have copies. A copy saves a
// message to another node, so any label that an edge can have is worth its memory.
func CountCopiedColumns(schema *graph.Schema, qs []graph.Lookup) int {
	return countColumns(qs, func(q *graph.Lookup) bool {
		return !q.AllVariants && (isPacked(schema, q, graph.AllTime()) || countsAllowedLabel(schema, q))
	})
}

func countColumns(qs []graph.Lookup, fits func(*graph.Lookup) bool) int {
	qs = qs[:min(len(qs), maxPlanColumns)]
	for i := range qs {
		if q := &qs[i]; !fits(q) || !q.SameVertices(&qs[0]) {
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

func countsAllowedLabel(schema *graph.Schema, q *graph.Lookup) bool {
	def, ok := schema.EdgeTypeByID(q.List.Type)
	if !ok || q.Kind != graph.LookupCount {
		return false
	}
	return len(def.AllowedLabels) == 0 || slices.Contains(def.AllowedLabels, q.Key)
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

// A CountsPlan is the compiled form of columns that CountPackedColumns or CountCopiedColumns has grouped. It does not
// depend on their IDs, so it serves all pages that have those columns. It is not safe for concurrent use.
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
	column := plannedColumn{lookup: q, isSelected: true}
	if q.Kind == graph.LookupCounter {
		column.count = p.selection.Add(pagecache.MetricKey(q.List.Vertex, q.Metric))
		p.columns = append(p.columns, column)
		return
	}

	column.count = p.selection.Add(pagecache.MakeKey(&q.List, edgelist.PageID{}))
	if q.Kind == graph.LookupTopLabels {
		declared := packedLabels(schema, &q)
		column.ranker = edgelist.NewLabelRanker(declared)
		column.labels = append(slices.Clip(declared), AllLabels)
	} else if q.Key != "" {
		column.labels = []string{q.Key}
	}

	// All keys are made before the first count is cached, so that a table gets all their fields at once.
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

// Len returns the number of columns.
func (p *CountsPlan) Len() int { return len(p.columns) }

// Column returns the lookup of a column, without IDs.
func (p *CountsPlan) Column(i int) *graph.Lookup { return &p.columns[i].lookup }
