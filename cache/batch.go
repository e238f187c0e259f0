package cache

import (
	"context"

	"github.com/lianadb/liana/graph"
)

// A batch holds the state of one read. The read has three steps: it plans a query for each column, loads the entries
// of all queries at once, and evaluates each query. It repeats them once for the existence checks that another kind of
// entry may serve.
type batch struct {
	readState
	scratch
}

// readState holds the arguments and the progress of a read. It is cleared between reads.
type readState struct {
	reader       *Reader
	window       graph.Window
	results      []graph.LookupResult
	pages        []Page // replaces results for lookups of kind lookupPage
	allowInverse bool   // existence checks may use lists of incoming edges

	origin     Origin             // the slowest tier that has served a row
	served     [numOrigins]uint64 // rows, by the origin of their entries
	bypassed   uint64             // rows whose slot only storage may serve
	notCovered uint64             // rows whose entry lacked the necessary data
}

// scratch holds buffers that are reused between reads. Tiers must not retain them.
type scratch struct {
	PartialRead
	queries []query
	retries []query

	// These slices have an element for each entry that the queries need.
	reqs    []Request
	slots   []slotState
	entries []Entry
}

// A query reads consecutive rows of a column from entries of one kind. Rows that are edges share one entry. Rows that
// are vertices have one each.
type query struct {
	column *graph.Lookup
	ids    []uint64 // a part of column.IDs
	kind   Kind
	result int // the index of the first row's result
	entry  int // the index of the first row's entry
}

// row returns a query that reads row i of q from an entry of the given kind.
func (q *query) row(i int, kind Kind) query {
	return query{column: q.column, ids: q.ids[i : i+1], kind: kind, result: q.result + i}
}

// slotState describes the slot of one entry.
type slotState struct {
	slot   graph.Slot
	bypass bool // only storage may serve the slot
	hit    bool // the entry has served a row
}

// newBatch returns a batch, which the caller must release.
func (r *Reader) newBatch(lookups []graph.Lookup, w graph.Window, results []graph.LookupResult) *batch {
	b := r.batches.Get().(*batch)
	b.readState = readState{reader: r, window: w, results: results}
	b.Start(lookups)
	return b
}

// release clears references to entries and returns the batch to the pool.
func (b *batch) release() {
	r := b.reader
	clear(b.entries)
	b.Clear()
	b.readState = readState{}
	b.reqs, b.slots, b.entries = b.reqs[:0], b.slots[:0], b.entries[:0]
	b.queries, b.retries = b.queries[:0], b.retries[:0]
	r.batches.Put(b)
}

// read sets the results that the cache can serve, and returns the number of the others. session may be nil.
func (b *batch) read(ctx context.Context, session *graph.Token) (misses int) {
	b.plan()

	// An error makes the read fall back to storage, which reports it if it persists.
	if err := b.run(ctx, b.queries, session); err == nil && len(b.retries) > 0 {
		_ = b.run(ctx, b.retries, session)
	}

	for i := range b.slots {
		if b.slots[i].hit {
			b.Observe(session, b.slots[i].slot, b.entries[i].At)
		}
	}

	// All reads share these counters, so a read without misses updates only one.
	hits := b.served[FromMemory] + b.served[FromRedis]
	stats := &b.reader.stats
	stats.Hits.Add(hits)
	if int(hits) < len(b.Done) {
		stats.Loads.Add(b.served[FromStorage])
		stats.FreshnessUnknown.Add(b.bypassed)
		stats.NotCovered.Add(b.notCovered)
	}
	return len(b.Done) - int(hits+b.served[FromStorage])
}

// plan sets b.queries.
func (b *batch) plan() {
	result := 0
	for i := range b.Columns {
		column := &b.Columns[i]
		q := query{column: column, ids: column.IDs, kind: b.kindOf(column), result: result}
		result += len(column.IDs)

		switch {
		case q.kind == 0: // Only storage can serve the column.
		case column.Kind == graph.LookupExists:
			b.planExists(&q)
		default:
			b.queries = append(b.queries, q)
		}
	}
}

// kindOf returns the kind of the entries that serve a column, or 0 if only storage can.
func (b *batch) kindOf(column *graph.Lookup) Kind {
	switch column.Kind {
	case graph.LookupCounter:
		return KindCounts

	case graph.LookupPeriods, graph.LookupSeries:
		return 0

	case graph.LookupCount, graph.LookupTopLabels:
		// Packed counts cover the whole list of one variant. A count by time needs the edges.
		if b.window.IsAll() && !column.AllVariants {
			return KindCounts
		}
		if column.Key != "" || column.Kind == graph.LookupTopLabels {
			return 0
		}

	case graph.LookupExists, graph.LookupEdge:
		// Only the source vertex's outgoing list is authoritative for whether an edge exists. Incoming
		// lists are updated asynchronously, so even a freshly cached one can be missing the edge.
		if column.List.Dir == graph.In && !b.allowInverse {
			return 0
		}
	}
	return KindNewestEdges
}

// planExists plans a column of existence checks. Each row whose bitmap is likely to be cached gets a query of its own.
func (b *batch) planExists(q *query) {
	list := q.column.List
	slot := b.reader.storage.SlotOf(list.Vertex)
	if !b.reader.hints.hasBitmaps(NewestEdgesKey(slot, list)) {
		b.queries = append(b.queries, *q)
		return
	}

	// Consecutive rows without a bitmap share a query, which looks for their edges together.
	for i, id := range q.ids {
		last := len(b.queries) - 1
		if bitmap := BitmapKey(slot, list, id); b.reader.hints.preferBitmap(bitmap.Hash()) {
			b.queries = append(b.queries, q.row(i, KindBitmap))
		} else if i > 0 && b.queries[last].kind == KindNewestEdges {
			b.queries[last].ids = q.ids[i-len(b.queries[last].ids) : i+1]
		} else {
			b.queries = append(b.queries, q.row(i, KindNewestEdges))
		}
	}
}

// run loads the entries of the queries, and evaluates them. Even if the load fails, it uses the entries that were
// returned, so that fewer rows fall back to storage while storage is failing.
func (b *batch) run(ctx context.Context, queries []query, session *graph.Token) error {
	first := len(b.reqs)
	b.addRequests(queries)
	err := b.load(ctx, first, session)

	for i := range queries {
		b.evaluate(&queries[i])
	}
	return err
}

// addRequests adds the entries that the queries need to b.reqs.
func (b *batch) addRequests(queries []query) {
	var counts *query // the last query that has requested packed counts
	for i := range queries {
		q := &queries[i]
		list := q.column.List
		q.entry = len(b.reqs)

		switch {
		case q.column.ReadsEdges():
			// All rows are in one entry. The previous query has requested it if it reads the same list or bitmap.
			key := b.keyOf(q.kind, list, q.ids[0])
			if i > 0 && b.reqs[q.entry-1].Key == key {
				q.entry--
			} else {
				b.reqs = append(b.reqs, Request{Key: key})
			}

		case q.kind == KindCounts && counts != nil && q.column.SameVertices(counts.column):
			// One entry holds all counts of a vertex, so the columns of a feed page share their entries.
			q.entry = counts.entry

		default:
			for _, list.Vertex.ID = range q.ids {
				b.reqs = append(b.reqs, Request{Key: b.keyOf(q.kind, list, 0)})
			}
			if q.kind == KindCounts {
				counts = q
			}
		}
	}
}

// keyOf returns the key of an entry of a list. Only a bitmap depends on the neighbor.
func (b *batch) keyOf(kind Kind, list graph.ListKey, neighbor uint64) Key {
	slot := b.reader.storage.SlotOf(list.Vertex)
	switch kind {
	case KindCounts:
		return CountsKey(slot, list.Vertex)
	case KindBitmap:
		return BitmapKey(slot, list, neighbor)
	}
	return NewestEdgesKey(slot, list)
}

// load loads the entries of b.reqs[first:]. It leaves an entry zero unless it satisfies both the staleness bound and
// the session.
func (b *batch) load(ctx context.Context, first int, session *graph.Token) (err error) {
	reqs := b.reqs[first:]
	b.slots = append(b.slots, make([]slotState, len(reqs))...)
	b.entries = append(b.entries, make([]Entry, len(reqs))...)

	follower := b.reader.follower
	now := follower.Now()
	slots, entries := b.slots[first:], b.entries[first:]
	usable := make([]int, 0, 64)
	for i := range reqs {
		slot := reqs[i].Key.Slot
		follower.MarkRead(slot, now)

		required := session.Requirement(slot, slot)
		position, ok := follower.minPosition(&reqs[i].Key, &required, now)
		reqs[i].Min = position
		slots[i] = slotState{slot: slot, bypass: !ok}
		if ok {
			usable = append(usable, i)
		}
	}

	if len(usable) > 0 {
		err = loadSubset(ctx, b.reader.source, reqs, entries, usable)
	}

	// The evaluation trusts every entry that is not zero, so none may remain that is too old.
	for i := range entries {
		if entries[i].At < reqs[i].Min {
			entries[i] = Entry{}
		}
	}
	return err
}
