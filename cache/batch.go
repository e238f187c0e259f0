package cache

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
)

// batch holds the state of one read.
type batch struct {
	request
	scratch
}

type request struct {
	r            *Reader
	window       graph.Window
	results      []graph.LookupResult
	pages        []Page       // replaces results for lookups of kind lookupPage
	allowInverse bool         // existence checks may use lists of incoming edges
	token        *graph.Token // covers the entries that have served queries; nil if there are none
}

// scratch holds buffers that are reused between reads. Tiers must not retain them.
type scratch struct {
	joiner  graph.RowJoiner
	columns []graph.Lookup
	queries []query
	slots   []slotState
	slotAt  [graph.NumSlots]uint16 // a slot's index in slots; valid only if that element has the slot
	index   keyIndex
	reqs    []Request
	entries []Entry
}

// A query is the part of a batch that one entry can serve. That is one row of a column, or of several adjacent
// columns that read packed counts.
type query struct {
	id      uint64 // the element of the column's IDs
	column  int32  // index of the first column
	columns int32
	result  int32 // index of the first column's result
	slot    int32 // index into slots
	request int32 // index into reqs, or -1

	bitmapFirst bool // look up the list's Bitmap before its NewestEdges
	tryOther    bool // the query may be served by the other kind of entry (NewestEdges or Bitmap)
	done        bool
}

// slotState holds what the queries of one slot have in common.
type slotState struct {
	slot     graph.Slot
	required graph.Requirement // by the token
	bypass   bool              // only storage may serve the slot
	hit      bool              // an entry has served a query
	min      graph.Position    // oldest position at which a cache entry may serve a query
	served   graph.Position    // position of the newest entry that has served a query
}

// newBatch returns a batch, which the caller must release.
func (r *Reader) newBatch(qs []graph.Lookup, w graph.Window, results []graph.LookupResult) *batch {
	b := r.batches.Get().(*batch)
	b.request = request{r: r, window: w, results: results}
	b.columns = b.joiner.Join(qs)
	b.queries = b.queries[:0]

	for column, result := 0, 0; column < len(b.columns); {
		ids := b.columns[column].IDs
		n := max(graph.CountPackedColumns(b.columns[column:], w), 1)
		for row, id := range ids {
			b.queries = append(b.queries, query{
				id:      id,
				column:  int32(column),
				columns: int32(n),
				result:  int32(result + row),
			})
		}
		column += n
		result += n * len(ids)
	}
	return b
}

// release clears references to entries and returns the batch to the pool.
func (b *batch) release() {
	r := b.r
	clear(b.entries)
	b.joiner.Clear()
	b.request = request{}
	r.batches.Put(b)
}

// list returns the list that a query reads. For a metric, only its vertex is set.
func (b *batch) list(q *query) graph.ListKey {
	column := &b.columns[q.column]
	list := column.List
	if !column.ReadsEdges() {
		list.Vertex.ID = q.id
	}
	return list
}

// read executes the queries that the cache can serve, and returns the number of results of the others. token
// may be nil.
func (b *batch) read(ctx context.Context, token *graph.Token) (misses int) {
	b.assignSlots(token)
	b.setMinPositions()

	for _, first := range [...]bool{true, false} {
		if err := b.readFromCache(ctx, first); err != nil {
			break // Fall back to storage. Loading entries needs a leader, but queries can use a follower.
		}
	}

	var bypassed uint64
	for i := range b.queries {
		q := &b.queries[i]
		if !q.done {
			misses += int(q.columns)
		}
		if b.slots[q.slot].bypass {
			bypassed += uint64(q.columns)
		}
	}
	if bypassed > 0 {
		b.r.stats.FreshnessUnknown.Add(bypassed)
	}

	b.token = b.buildToken()
	return misses
}

// assignSlots sets b.slots, and the slot of each query.
func (b *batch) assignSlots(token *graph.Token) {
	b.slots = b.slots[:0]
	for i := range b.queries {
		q := &b.queries[i]
		if b.continuesList(i) {
			q.slot = b.queries[i-1].slot
			continue
		}

		slot := b.r.storage.SlotOf(b.list(q).Vertex)
		if at := int(b.slotAt[slot]); at >= len(b.slots) || b.slots[at].slot != slot {
			b.slotAt[slot] = uint16(len(b.slots))
			b.slots = append(b.slots, slotState{slot: slot, required: token.Requirement(slot, slot)})
		}
		q.slot = int32(b.slotAt[slot])
	}
}

// continuesList reports whether query i looks for an edge in the same list as the previous query.
func (b *batch) continuesList(i int) bool {
	column := b.queries[i].column
	return i > 0 && b.queries[i-1].column == column && b.columns[column].ReadsEdges()
}

// setMinPositions sets, for each slot, the change log position that a cache entry must have
// reached to satisfy both the staleness bound and the request's consistency token.
func (b *batch) setMinPositions() {
	b.r.poller.setMinPositions(b.slots)
	for i := range b.slots {
		s := &b.slots[i]
		s.bypass = s.bypass || !s.required.IsPositional()
	}
}

// buildToken returns a token for the entries that have served queries, or nil if there are none.
func (b *batch) buildToken() (t *graph.Token) {
	for i := range b.slots {
		s := &b.slots[i]
		if t == nil && s.hit {
			seen := make([]graph.SlotPosition, 0, min(len(b.slots), graph.MaxTokenSlots))
			t = &graph.Token{Seen: seen}
		}
		if s.hit {
			t.Observe(s.slot, s.served)
		}
	}
	return t
}

// chooseBitmaps decides for each existence check whether it tries its list's bitmap first.
func (b *batch) chooseBitmaps() {
	hasBitmaps := false
	for i := range b.queries {
		q := &b.queries[i]
		column := &b.columns[q.column]
		if column.Kind != graph.LookupExists {
			continue
		}

		slot := b.slots[q.slot].slot
		if !b.continuesList(i) {
			hasBitmaps = b.r.hints.hasBitmaps(NewestEdgesKey(slot, column.List))
		}
		if hasBitmaps {
			bitmap := BitmapKey(slot, column.List, q.id)
			q.bitmapFirst = b.r.hints.preferBitmap(bitmap.hash())
		}
	}
}

// key returns the cache key to look up for a query, if any. A read makes two passes over the cache,
// so that an existence check can try both the list's newest edges and its bitmap.
// first is true in the first pass.
func (b *batch) key(q *query, first bool) (Key, bool) {
	column := &b.columns[q.column]
	list := b.list(q)
	slot := b.slots[q.slot].slot

	switch {
	case !first && !q.tryOther:
		return Key{}, false
	case column.Key != "" || column.Kind == graph.LookupTopLabels:
		return Key{}, false // Labels are not cached.
	case column.ReadsEdges() && list.Dir == graph.In && !b.allowInverse:
		// Only the source vertex's outgoing list is authoritative for whether an edge exists. Incoming
		// lists are updated asynchronously, so even a freshly cached one can be missing the edge.
		return Key{}, false
	case column.Kind == graph.LookupExists && q.bitmapFirst == first:
		return BitmapKey(slot, list, q.id), true
	case column.ReadsPackedCount(b.window):
		return CountsKey(slot, list.Vertex), true
	}
	return NewestEdgesKey(slot, list), true
}

// readFromCache loads cache entries for the queries that have no result yet and evaluates those queries.
func (b *batch) readFromCache(ctx context.Context, first bool) error {
	if first {
		b.chooseBitmaps()
	}
	b.collectRequests(first)
	if len(b.reqs) == 0 {
		return nil
	}

	clear(b.entries)
	b.entries = append(b.entries[:0], make([]Entry, len(b.reqs))...)
	err := b.r.source.Load(ctx, b.reqs, b.entries)

	var counts queryCounts
	for i := range b.queries {
		// Even if the load failed, use the entries that it did return, so that fewer queries fall back
		// to storage while storage is failing.
		if q := &b.queries[i]; q.request >= 0 && (err == nil || !b.entries[q.request].IsZero()) {
			b.resolve(q, &counts)
		}
	}
	b.r.stats.Hits.Add(counts.hits)
	b.r.stats.Loads.Add(counts.loads)
	b.r.stats.NotCovered.Add(counts.notCovered)
	return err
}

// collectRequests sets b.reqs to the distinct entries that one pass needs, and the request of each query.
func (b *batch) collectRequests(first bool) {
	b.reqs = b.reqs[:0]
	b.index.reset(len(b.queries))
	for i := range b.queries {
		q := &b.queries[i]
		slot := &b.slots[q.slot]
		q.request = -1
		if q.done || slot.bypass {
			continue
		}

		key, ok := b.key(q, first)
		if !ok {
			continue
		}

		index, known := b.index.findOrAdd(b.reqs, &key)
		if !known {
			b.reqs = append(b.reqs, Request{Key: key, Min: slot.min})
		}
		q.request = int32(index)
	}
}

// queryCounts collects the additions to Stats, so that a batch needs few atomic operations.
type queryCounts struct{ hits, loads, notCovered uint64 }

// resolve evaluates a query whose entry has been requested.
func (b *batch) resolve(q *query, counts *queryCounts) {
	req := &b.reqs[q.request]
	e := &b.entries[q.request]
	slot := &b.slots[q.slot]

	if column := &b.columns[q.column]; column.Kind == graph.LookupExists {
		denseList := e.NewestEdges != nil && e.NewestEdges.isDense()
		q.tryOther = req.Key.Kind == KindBitmap || denseList
		if q.tryOther {
			b.r.hints.observeEdge(req.Key.Kind, e, BitmapKey(slot.slot, column.List, q.id))
		}
	}

	if e.IsZero() || e.At < req.Min {
		return
	}
	if !b.evaluate(q, e) {
		counts.notCovered += uint64(q.columns)
		return
	}

	q.done = true
	slot.hit = true
	slot.served = max(slot.served, e.At)
	if e.FromStorage {
		counts.loads += uint64(q.columns)
	} else {
		counts.hits += uint64(q.columns)
	}
}

// evaluate computes the results of a query. It returns false if the entry lacks the necessary data.
func (b *batch) evaluate(q *query, e *Entry) (known bool) {
	column := &b.columns[q.column]
	var result graph.LookupResult
	switch {
	case e.Counts != nil:
		return b.evaluateCounts(q, e.Counts)
	case e.Bitmap != nil:
		result.Found = e.Bitmap.has(q.id)
		known = true
	case column.Kind == lookupPage:
		p := &b.pages[q.result]
		p.Edges, p.More, known = e.NewestEdges.page(&p.Query)
		return known
	case column.Kind == graph.LookupExists:
		result.Found, known = e.NewestEdges.has(q.id)
	case column.Kind == graph.LookupEdge:
		result.Time, result.Found, known = e.NewestEdges.get(q.id)
	case column.Kind == graph.LookupNewest:
		result, known = e.NewestEdges.newest(int(column.Limit))
	case column.Kind == graph.LookupCount:
		var n uint64
		n, known = e.NewestEdges.count(b.window.Since, b.window.Until)
		result.Value = int64(n)
	}

	if known {
		b.results[q.result] = result
	}
	return known
}

// evaluateCounts is like evaluate for a query of packed counts.
func (b *batch) evaluateCounts(q *query, counts *Counts) (known bool) {
	for i := range int(q.columns) {
		column := &b.columns[int(q.column)+i]
		result := &b.results[int(q.result)+i*len(column.IDs)]

		if column.Kind == graph.LookupCount {
			f := counts.field(CountField(column.List))
			if f < 0 && f != Absent {
				return false
			}
			*result = graph.LookupResult{Value: int64(max(f, 0))}
			continue
		}

		switch f := counts.field(MetricField(column.Metric)); f {
		case Unknown:
			return false
		case Absent:
			*result = graph.LookupResult{}
		default:
			*result = graph.LookupResult{Found: true, Value: int64(f)}
		}
	}
	return true
}

// readFromStorage sends the rows that the cache could not serve to storage. qs is the whole batch, and misses is
// the number of those rows.
func (b *batch) readFromStorage(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, misses int,
) (*graph.Token, error) {
	b.r.stats.StorageReads.Add(uint64(misses))
	if b.token == nil {
		return b.r.storage.Lookup(ctx, ro, qs, b.window, b.results)
	}

	indexes := b.missingResults(misses)
	rows := make([]graph.Lookup, 0, misses)
	column, first := 0, 0 // first is the index of the column's first result
	for _, i := range indexes {
		for i >= first+len(b.columns[column].IDs) {
			first += len(b.columns[column].IDs)
			column++
		}
		rows = append(rows, b.columns[column].Row(i-first))
	}

	results := make([]graph.LookupResult, misses)
	t, err := b.r.storage.Lookup(ctx, ro, rows, b.window, results)
	if err != nil {
		return nil, err
	}

	for j, i := range indexes {
		b.results[i] = results[j]
	}
	t.Merge(b.token)
	return t, nil
}

// missingResults returns the indexes of the results that the cache could not serve, in ascending order.
func (b *batch) missingResults(misses int) []int {
	indexes := make([]int, 0, misses)
	for _, q := range b.queries {
		for i := 0; !q.done && i < int(q.columns); i++ {
			indexes = append(indexes, int(q.result)+i*len(b.columns[q.column].IDs))
		}
	}
	slices.Sort(indexes)
	return indexes
}
