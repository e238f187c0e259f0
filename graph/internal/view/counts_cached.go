package view

import (
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
)

// This file executes a CountsPlan from the cache alone, which needs no view. It also encodes the copies of the counts
// of other nodes, so that one plan reads both kinds.

// CachedVersion returns the version with which a reader gets the cached counts of v without acquiring it. It returns
// pagecache.NoVersion if those are not the final answers of a plan.
func (v *View) CachedVersion(p *CountsPlan) pagecache.Version {
	if v.Schema == nil || v.Restoring || v.publisher.Fault() != nil {
		return pagecache.NoVersion
	}

	for i := range p.columns {
		q := &p.columns[i].lookup
		if q.Kind != graph.LookupCounter && !v.hasFinalCounts(q.List.Type) {
			return pagecache.NoVersion
		}
	}
	return v.countsVersion
}

// ReadCached is like Read, but uses only the cache. It sets known[c*stride+i] for each result that it has stored.
func (r *CountsReader) ReadCached(
	cache *pagecache.Cache, plan *CountsPlan, rows []pagecache.Row,
	results []graph.LookupResult, known []bool, stride int,
) {
	r.packed.Read(cache, &plan.selection, rows)

	for i := range plan.columns {
		column := &plan.columns[i]
		results, known := results[i*stride:][:len(rows)], known[i*stride:][:len(rows)]
		if len(column.labels) > 0 {
			r.readCachedLabels(column, results, known)
			continue
		}

		isMetric := column.lookup.Kind == graph.LookupCounter
		for row, n := range r.packed.Column(column.count) {
			switch known[row] = n != pagecache.UnknownCount; {
			case !known[row]:
			case isMetric:
				results[row].Found, results[row].Value = unpackMetric(n)
			default:
				results[row].Value = int64(n)
			}
		}
	}
}

func (r *CountsReader) readCachedLabels(column *plannedColumn, results []graph.LookupResult, known []bool) {
	if !column.isSelected {
		return
	}

	encoded := column.newLabelsBuffer(len(results))
	var countsBuf [maxPackedLabels + 1]uint64
	counts := countsBuf[:len(column.labels)]
	for row, length := range r.packed.Column(column.count) {
		if length == 0 {
			clear(counts)
		} else if length == pagecache.UnknownCount || !r.cachedLabelCounts(column, row, counts) {
			continue
		}

		result := graph.LookupResult{Value: int64(length)}
		if known[row] = column.setLabels(&result, counts, &encoded); known[row] {
			results[row] = result
		}
	}
}

// Keys calls f with the key of each count that the plan reads of a vertex.
func (p *CountsPlan) Keys(id uint64, f func(pagecache.Key)) {
	for i := range p.columns {
		column := &p.columns[i]
		for n := 0; column.isSelected && n <= len(column.labels); n++ {
			f(p.selection.Key(column.count+n, id))
		}
	}
}

// AppendCounts appends the counts from which ReadCached would compute the given results of a vertex, one for each
// column. Each column with labels needs another one for the length of its list, and the top labels must not be limited.
func (p *CountsPlan) AppendCounts(dst []pagecache.Count, id uint64, results []graph.LookupResult) []pagecache.Count {
	for i := range p.columns {
		column, result := &p.columns[i], &results[i]
		add := func(offset int, n uint64) {
			dst = append(dst, pagecache.Count{Key: p.selection.Key(column.count+offset, id), Value: n})
		}

		switch {
		case column.lookup.Kind == graph.LookupCounter:
			add(0, PackMetric(result.Found, result.Value, result.Time))
		case len(column.labels) == 0:
			add(0, uint64(result.Value))
		case column.lookup.Kind == graph.LookupCount:
			add(1, uint64(result.Value)+1)
		default:
			for n, count := range column.packTopLabels(result) {
				add(1+n, count)
			}
		}
	}
	return dst
}

// packTopLabels returns the packed count of each label of the column, including AllLabels.
func (c *plannedColumn) packTopLabels(result *graph.LookupResult) []uint64 {
	counts := slices.Repeat([]uint64{1}, len(c.labels))
	sum := &counts[len(counts)-1]
	isComplete := true
	other, err := result.TopLabels(func(label []byte, count uint64) {
		i := slices.Index(c.labels, string(label))
		if isComplete = isComplete && i >= 0; isComplete {
			counts[i] += count
			*sum += count
		}
	})

	// A label that is no longer declared may have displaced one that is.
	if !isComplete || err != nil {
		return slices.Repeat([]uint64{pagecache.UnknownCount}, len(c.labels))
	}
	*sum += other
	return counts
}

// CopiedColumns returns the columns that must be copied so that ReadCached can serve column i. It returns nil if the
// column can have no copies.
func (p *CountsPlan) CopiedColumns(i int) []graph.Lookup {
	column := &p.columns[i]
	q := column.lookup
	q.List.Vertex.ID = 0
	switch {
	case !column.isSelected:
		return nil
	case len(column.labels) == 0:
		return []graph.Lookup{q}
	case q.Kind == graph.LookupTopLabels:
		q.Limit = edgelist.MaxRankerLabels
	}
	return []graph.Lookup{{Kind: graph.LookupCount, List: q.List}, q}
}
