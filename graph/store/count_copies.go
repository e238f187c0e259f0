package store

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/view"
)

// A CopyPlan lists the counts that are copied of the vertices of one type. It is immutable.
type CopyPlan struct {
	// Columns has the lookups whose results make a copy. They have no IDs.
	Columns []graph.Lookup

	plan view.CountsPlan
}

// PlanCopies returns the plan whose copies can serve all given columns, which must have one vertex type. It ignores
// those that are not valid for the current schema.
func (t *CountTable) PlanCopies(columns []graph.Lookup) *CopyPlan {
	schema := t.meta.Schema()
	var wanted view.CountsPlan
	for i, q := range columns {
		if view.CountCopiedColumns(schema, columns[i:i+1]) == 1 && resolveColumn(schema, &q, 0) == nil {
			wanted.Add(t.cache, schema, q)
		}
	}

	p := new(CopyPlan)
	for i := range wanted.Len() {
		for _, q := range wanted.CopiedColumns(i) {
			if !slices.ContainsFunc(p.Columns, func(other graph.Lookup) bool { return other.SameColumn(&q) }) {
				p.Columns = append(p.Columns, q)
				p.plan.Add(t.cache, schema, q)
			}
		}
	}
	return p
}

// StoreCopy replaces the copy of a vertex with the results of p.Columns. It returns false if there is no room for
// another vertex. The calls that write one vertex must exclude each other.
func (t *CountTable) StoreCopy(p *CopyPlan, v graph.Vertex, results []graph.LookupResult, maxCopies int) bool {
	// The copies from before a replica arrived are no longer refreshed, and must not be there when it leaves.
	if slot := graph.SlotOf(v); t.Replicates(slot) {
		t.cache.DropCopies(slot)
		return true
	}

	counts := p.plan.AppendCounts(make([]pagecache.Count, 0, 16), v.ID, results)
	return t.cache.StoreCopy(v, counts, int64(maxCopies))
}

// UpdateCopy applies a graph.CounterChanged to the copy of its metric, if there is one.
func (t *CountTable) UpdateCopy(c *graph.Change) {
	key := pagecache.MetricKey(c.List.Vertex, c.Counter.Metric)
	t.cache.UpdateCopy(key, view.PackMetric(!c.Deleted, c.Value, c.ExpireAt))
}

// HasCopy reports whether any count of a vertex has a copy.
func (t *CountTable) HasCopy(v graph.Vertex) bool { return t.cache.HasCopy(v) }

// HasWholeCopy reports whether a vertex has a copy with all counts of a plan.
func (t *CountTable) HasWholeCopy(p *CopyPlan, id uint64) bool { return t.hasAll(&p.plan, id) }

func (t *CountTable) hasAll(plan *view.CountsPlan, id uint64) bool {
	hasAll := true
	plan.Keys(id, func(key pagecache.Key) {
		_, isSet := t.cache.PeekCopy(key)
		hasAll = hasAll && isSet
	})
	return hasAll
}

// CompareCopy compares the copy of a vertex with the results of p.Columns. It returns the number of counts that both
// know, and whether one of those differs.
func (t *CountTable) CompareCopy(p *CopyPlan, id uint64, results []graph.LookupResult) (compared int, differs bool) {
	for _, want := range p.plan.AppendCounts(nil, id, results) {
		if got, _ := t.cache.PeekCopy(want.Key); got != pagecache.UnknownCount && want.Value != pagecache.UnknownCount {
			compared++
			differs = differs || got != want.Value
		}
	}
	return compared, differs
}

// DropCopies removes the copies of a slot.
func (t *CountTable) DropCopies(slot graph.Slot) { t.cache.DropCopies(slot) }

// SweepCopies evicts about 1/oneIn of the copies that nobody has read since the previous eviction.
func (t *CountTable) SweepCopies(oneIn int) { t.cache.SweepCopies(oneIn) }

// CopySize returns the number of copies, and their memory in bytes.
func (t *CountTable) CopySize() (copies, bytes int64) { return t.cache.CopySize() }
