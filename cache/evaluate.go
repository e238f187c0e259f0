package cache

import (
	"slices"

	"github.com/lianadb/liana/graph"
)

// typicalTopLabelsBytes is the encoded size of a few short labels and their counts.
const typicalTopLabelsBytes = 40

// evaluate sets the results of the rows of q whose entries determine them.
func (b *batch) evaluate(q *query) {
	switch {
	case q.kind == KindCounts:
		b.evaluateCounts(q)
	case q.kind == KindBitmap:
		b.evaluateBitmap(q)
	case q.column.ReadsEdges():
		b.evaluateEdges(q)
	default:
		b.evaluateLists(q)
	}
}

// hasEntry reports whether an entry has been loaded. rows is the number of rows that need it.
func (b *batch) hasEntry(entry, rows int) bool {
	if b.slots[entry].bypass {
		b.bypassed += uint64(rows)
	}
	return !b.entries[entry].IsZero()
}

// record notes whether an entry has determined a result.
func (b *batch) record(entry, result int, known bool) {
	if !known {
		b.notCovered++
		return
	}

	origin := b.entries[entry].Origin
	b.served[origin]++
	b.origin = max(b.origin, origin)
	b.slots[entry].hit = true
	b.Done[result] = true
}

// evaluateCounts reads a metric, a count or the top labels of each vertex.
func (b *batch) evaluateCounts(q *query) {
	column := q.column

	// The top labels of all rows share one buffer, which saves an allocation per row.
	var labels []byte
	if column.Kind == graph.LookupTopLabels {
		labels = make([]byte, 0, len(q.ids)*typicalTopLabelsBytes)
	}

	results := b.results[q.result:][:len(q.ids)]
	for i := range results {
		if b.hasEntry(q.entry+i, 1) {
			known := Counts(b.entries[q.entry+i].Data).Lookup(column, &results[i], &labels)
			b.record(q.entry+i, q.result+i, known)
		}
	}
}

// evaluateLists reads a page, the newest neighbors or a count by time from the list of each vertex.
func (b *batch) evaluateLists(q *query) {
	for i := range q.ids {
		if !b.hasEntry(q.entry+i, 1) {
			continue
		}

		list := NewestEdges(b.entries[q.entry+i].Data)
		var known bool
		switch q.column.Kind {
		case lookupPage:
			p := &b.pages[q.result+i]
			p.Edges, p.More, known = list.page(&p.Query)
		case graph.LookupNewest:
			b.results[q.result+i], known = list.newest(int(q.column.Limit), q.column.Key)
		case graph.LookupCount:
			var n uint64
			n, known = list.count(b.window.Since, b.window.Until)
			b.results[q.result+i] = graph.LookupResult{Value: int64(n)}
		}
		b.record(q.entry+i, q.result+i, known)
	}
}

// evaluateEdges looks for the edges of q among the newest edges of their list.
func (b *batch) evaluateEdges(q *query) {
	if !b.hasEntry(q.entry, len(q.ids)) {
		return
	}

	list := NewestEdges(b.entries[q.entry].Data)
	result := q.result
	var indexes [maxLocated]int
	for ids := range slices.Chunk(q.ids, maxLocated) {
		list.locate(ids, &indexes)
		for _, index := range indexes[:len(ids)] {
			// A partial list can show that an edge exists, but not that one is absent.
			found := index >= 0
			known := found || list.Complete()
			b.results[result] = graph.LookupResult{Found: found}

			// An entry holds only short attributes. Storage must return an edge that has longer ones.
			if found && q.column.Kind == graph.LookupEdge {
				edge := list.Edge(index)
				b.results[result] = graph.LookupResult{Found: true, Time: edge.Time, Props: edge.Stored().Props}
				known = !edge.OmitsProps
			}
			b.record(q.entry, result, known)
			result++
		}
	}

	if q.column.Kind == graph.LookupExists {
		b.considerBitmaps(q)
	}
}

// considerBitmaps directs existence checks to bitmaps if their list is dense. That applies to later reads, and to the
// rows of q that the list could not serve.
func (b *batch) considerBitmaps(q *query) {
	e := &b.entries[q.entry]
	list := NewestEdges(e.Data)

	// A complete list answers every check, so a bitmap could only save fetching a long list from Redis. If the IDs
	// are sparse, nearly every row would need its own bitmap.
	isCheap := list.Complete() && (e.Origin == FromMemory || list.Len() < minLongListEdges)
	if isCheap || !list.isDense() {
		return
	}

	for i, id := range q.ids {
		b.reader.hints.observeEdge(KindNewestEdges, e, BitmapKey(b.slots[q.entry].slot, q.column.List, id))
		if !b.Done[q.result+i] {
			b.retries = append(b.retries, q.row(i, KindBitmap))
		}
	}
}

// evaluateBitmap reads the only row of q. If the bitmap is missing, the row may try the newest edges next.
func (b *batch) evaluateBitmap(q *query) {
	found := b.hasEntry(q.entry, 1)
	if b.slots[q.entry].bypass {
		return
	}

	e := &b.entries[q.entry]
	b.reader.hints.observeEdge(KindBitmap, e, b.reqs[q.entry].Key)
	if !found {
		b.retries = append(b.retries, q.row(0, KindNewestEdges))
		return
	}

	b.results[q.result] = graph.LookupResult{Found: Bitmap(e.Data).has(q.ids[0])}
	b.record(q.entry, q.result, true)
}
