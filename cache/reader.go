package cache

import (
	"context"
	"slices"
	"sync"

	"github.com/lianadb/liana/graph"
)

// Reader serves queries from cached entries if possible. Like storage, it returns a consistency token
// that covers only the data that it has read.
type Reader struct {
	storage Storage
	source  Source
	poller  *Poller
	hints   chunkHints
	batches sync.Pool // holds *batch
	stats   Stats
}

// NewReader returns a Reader whose top cache tier is source.
func NewReader(storage Storage, source Source, poller *Poller) *Reader {
	batches := func() any { return new(batch) }
	return &Reader{storage: storage, source: source, poller: poller, batches: sync.Pool{New: batches}}
}

// Stats returns the reader's counters.
func (r *Reader) Stats() *Stats { return &r.stats }

// Lookup stores the result of qs[i] in results[i]. It sends the lookups that the cache cannot serve to
// storage. The time window w applies only to edge counts. The lookups must be valid for the schema, and
// their lists must be in the form that Schema.Resolve returns.
func (r *Reader) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	// Only the counters of vertices are cached.
	hasKey := func(q graph.Lookup) bool { return q.Key != "" && q.Kind == graph.LookupCounter }
	if r.bypasses(ro, len(qs)) || w.Since > w.Until || slices.ContainsFunc(qs, hasKey) {
		return r.storage.Lookup(ctx, ro, qs, w, results)
	}
	b := r.newBatch(qs, results)
	defer b.release()
	b.window = w
	if misses := b.read(ctx, ro.Token); misses > 0 {
		return b.readFromStorage(ctx, ro, misses)
	}
	return b.token, nil
}

// A Page is a query for a page of a list, and its result.
type Page struct {
	List  graph.ListKey
	Query PageQuery

	Edges []Edge // newest first
	More  bool   // whether another page follows Edges
}

// ReadPages sets the results of pages without reading them from storage. If the cache cannot serve all
// of them, it returns false and increments Stats.StorageReads, because the caller then reads from storage.
func (r *Reader) ReadPages(ctx context.Context, ro graph.ReadOptions, pages []Page) (*graph.Token, bool) {
	if r.bypasses(ro, 1) {
		return nil, false
	}
	qs := make([]graph.Lookup, len(pages))
	for i := range pages {
		qs[i] = graph.Lookup{Kind: lookupPage, List: pages[i].List}
	}
	b := r.newBatch(qs, nil)
	defer b.release()
	b.pages = pages
	if b.read(ctx, ro.Token) > 0 {
		r.stats.StorageReads.Add(1)
		return nil, false
	}
	return b.token, true
}

// lookupPage is the kind of the lookups that stand for pages in a batch. No graph.LookupKind is zero.
const lookupPage graph.LookupKind = 0

// MayContain executes lookups of kind LookupExists without reading storage. It sets results[i].Found to
// false if the cache shows that the list of qs[i] does not contain the neighbor, and to true otherwise.
//
// MayContain also uses lists of incoming edges. Those lists are updated asynchronously, so a result
// of false does not prove that the edge itself is absent.
func (r *Reader) MayContain(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, results []graph.LookupResult,
) *graph.Token {
	b := r.newBatch(qs, results)
	defer b.release()
	if !r.bypasses(ro, len(qs)) {
		b.allowInverse = true
		b.read(ctx, ro.Token)
	}
	var remaining uint64
	for i := range b.states {
		if results[i].Found = results[i].Found || !b.states[i].done; results[i].Found {
			remaining++
		}
	}
	r.stats.StorageReads.Add(remaining)
	return b.token
}

// bypasses reports whether a read must be linearizable, and if so counts its queries.
func (r *Reader) bypasses(ro graph.ReadOptions, queries int) bool {
	if ro.Level <= graph.AtLeastAsFresh && (ro.Token == nil || !ro.Token.Overflow) {
		return false
	}
	r.stats.Linearizable.Add(uint64(queries))
	return true
}

// batch holds the state of one read.
type batch struct {
	request
	scratch
}

type request struct {
	r            *Reader
	qs           []graph.Lookup
	window       graph.Window
	results      []graph.LookupResult
	pages        []Page       // replaces results for lookups of kind lookupPage
	allowInverse bool         // existence checks may use lists of incoming edges
	token        *graph.Token // covers the entries that have served queries; nil if there are none
}

// scratch holds buffers that are reused between reads. Tiers must not retain them.
type scratch struct {
	states  []queryState
	slots   []slotState
	slotAt  [graph.NumSlots]uint16 // a slot's index in slots; valid only if that element has the slot
	index   keyIndex
	reqs    []Request
	entries []Entry
}

type queryState struct {
	hash       uint64 // hash of the chunk key, for LookupExists
	request    int    // index into reqs, or -1
	slot       *slotState
	sameRow    *queryState // an earlier query that reads the same Row, or nil
	chunkFirst bool        // look up the list's Chunk before its Window
	tryOther   bool        // the query may be served by the other kind of entry (Window or Chunk)
	done       bool
}

// slotState holds what the queries of one slot have in common. A feed page has several queries for each
// vertex.
type slotState struct {
	slot        graph.Slot
	bypass      bool           // only storage may serve the slot
	hit         bool           // an entry has served a query
	seen, floor graph.Position // the requirements of the token
	min         Version        // oldest position at which a cache entry may serve a query
	served      Version        // position of the newest entry that has served a query
}

// newBatch returns a batch, which the caller must release.
func (r *Reader) newBatch(qs []graph.Lookup, results []graph.LookupResult) *batch {
	b := r.batches.Get().(*batch)
	b.r, b.qs, b.results = r, qs, results
	b.states = append(b.states[:0], make([]queryState, len(qs))...)
	return b
}

// release clears references to entries and returns the batch to the pool.
func (b *batch) release() {
	r := b.r
	clear(b.entries)
	b.request = request{}
	r.batches.Put(b)
}

// read executes the queries that the cache can serve, and returns the number of the others. required
// may be nil.
func (b *batch) read(ctx context.Context, required *graph.Token) (misses int) {
	if required == nil {
		required = &graph.Token{}
	}
	b.linkColumns()
	b.setMinPositions(required)
	for _, first := range [...]bool{true, false} {
		if err := b.readFromCache(ctx, first); err != nil {
			break // Fall back to storage. Loading entries needs a leader, but queries can use a follower.
		}
	}
	var bypassed uint64
	for i := range b.states {
		if !b.states[i].done {
			misses++
		}
		if b.states[i].slot.bypass {
			bypassed++
		}
	}
	b.r.stats.FreshnessUnknown.Add(bypassed)
	b.token = b.buildToken()
	return misses
}

// setMinPositions sets, for each slot, the change log position that a cache entry must have
// reached to satisfy both the staleness bound and the request's consistency token.
func (b *batch) setMinPositions(t *graph.Token) {
	b.slots = slices.Grow(b.slots[:0], len(b.qs)) // The queries point into it, so it must not move.
	for i := range b.states {
		if same := b.states[i].sameRow; same != nil {
			b.states[i].slot = same.slot
			continue
		}
		slot := b.r.storage.SlotOf(b.qs[i].List.Vertex)
		if at := int(b.slotAt[slot]); at >= len(b.slots) || b.slots[at].slot != slot {
			b.slotAt[slot] = uint16(len(b.slots))
			b.slots = append(b.slots, slotState{slot: slot, seen: t.Position(slot), floor: t.Floor(slot)})
		}
		b.states[i].slot = &b.slots[b.slotAt[slot]]
	}
	b.r.poller.setMinPositions(b.slots)
	timeline := b.r.storage.Timeline()
	for i := range b.slots {
		s := &b.slots[i]
		other := func(timeline graph.Timeline) bool { return timeline != 0 && timeline != s.min.Timeline }
		// Only storage can wait for an inverse edge that another shard may not have delivered yet.
		pending := slices.ContainsFunc(t.Pending, func(p graph.PendingInverse) bool { return p.Dst == s.slot })
		s.bypass = s.bypass || pending || other(t.Timeline) || other(timeline)
	}
}

// buildToken returns a token for the entries that have served queries, or nil if there are none.
func (b *batch) buildToken() (t *graph.Token) {
	for i := range b.slots {
		s := &b.slots[i]
		if t == nil && s.hit {
			seen := make([]graph.SlotPosition, 0, min(len(b.slots), graph.MaxTokenSlots))
			t = &graph.Token{Timeline: s.served.Timeline, Seen: seen}
		}
		if s.hit && t.Timeline == s.served.Timeline { // Otherwise a backup was restored during the read.
			t.Observe(s.slot, s.served.Position)
		}
	}
	return t
}

// key returns the cache key to look up for query i, if any. A read makes two passes over the cache,
// so that an existence check can try both the list's newest edges (Window) and its bitmap (Chunk).
// first is true in the first pass.
func (b *batch) key(i int, first bool) (Key, bool) {
	q, state := &b.qs[i], &b.states[i]
	switch {
	case q.Key != "" || q.Kind == graph.LookupTopLabels:
		return Key{}, false // Labels are not cached.
	case q.Kind == graph.LookupExists:
		// Only the source vertex's outgoing list is authoritative for whether an edge exists. Incoming
		// lists are updated asynchronously, so even a freshly cached one can be missing the edge.
		if q.List.Dir == graph.In && !b.allowInverse {
			return Key{}, false
		}
		if !first && !state.tryOther {
			return Key{}, false
		}
		chunk := ChunkKey(state.slot.slot, q.List, q.Neighbor)
		if first {
			state.hash = chunk.hash()
			state.chunkFirst = b.r.hints.preferChunk(state.hash)
		}
		if state.chunkFirst == first {
			return chunk, true
		}
		return WindowKey(state.slot.slot, q.List), true
	case b.readsRow(q):
		return RowKey(state.slot.slot, q.List.Vertex), first
	}
	return WindowKey(state.slot.slot, q.List), first && (q.Kind != graph.LookupEdge || q.List.Dir != graph.In)
}

// readFromCache loads cache entries for the queries that have no result yet and evaluates those queries.
func (b *batch) readFromCache(ctx context.Context, first bool) error {
	reqs := b.reqs[:0]
	b.index.reset(len(b.qs))
	for i := range b.qs {
		state := &b.states[i]
		state.request = -1
		if state.done || state.slot.bypass {
			continue
		}
		if state.sameRow != nil {
			state.request = state.sameRow.request
			continue
		}
		key, ok := b.key(i, first)
		if !ok {
			continue
		}
		index, known := b.index.findOrAdd(reqs, &key)
		if !known {
			reqs = append(reqs, Request{Key: key, Min: state.slot.min})
		}
		state.request = index
	}
	if len(reqs) == 0 {
		return nil
	}
	b.reqs = reqs
	clear(b.entries)
	b.entries = append(b.entries[:0], make([]Entry, len(reqs))...)
	got := b.entries
	err := b.r.source.Load(ctx, reqs, got)
	var counts queryCounts
	for i := range b.qs {
		// Even if the load failed, use the entries that it did return, so that fewer queries fall back
		// to storage while storage is failing.
		if j := b.states[i].request; j >= 0 && (err == nil || !got[j].IsZero()) {
			b.resolve(i, &reqs[j], &got[j], &counts)
		}
	}
	b.r.stats.Hits.Add(counts.hits)
	b.r.stats.Loads.Add(counts.loads)
	b.r.stats.NotCovered.Add(counts.notCovered)
	return err
}

// queryCounts collects the additions to Stats, so that a batch needs few atomic operations.
type queryCounts struct{ hits, loads, notCovered uint64 }

func (b *batch) resolve(i int, req *Request, e *Entry, counts *queryCounts) {
	state := &b.states[i]
	if b.qs[i].Kind == graph.LookupExists {
		denseWindow := e.Window != nil && e.Window.isDense()
		state.tryOther = req.Key.Kind == KindChunk || denseWindow
		b.r.hints.observe(req.Key.Kind, e, state.hash)
	}
	switch {
	case e.IsZero() || !e.At.Covers(req.Min):
	case b.evaluate(i, e):
		state.done = true
		state.slot.hit = true
		state.slot.served = Version{e.At.Timeline, max(state.slot.served.Position, e.At.Position)}
		if e.FromStorage {
			counts.loads++
		} else {
			counts.hits++
		}
	default:
		counts.notCovered++
	}
}

// evaluate computes the result of query i. It returns false if the entry lacks the necessary data.
func (b *batch) evaluate(i int, e *Entry) (known bool) {
	q := &b.qs[i]
	var result graph.LookupResult
	switch {
	case e.Window != nil && q.Kind == lookupPage:
		p := &b.pages[i]
		p.Edges, p.More, known = e.Window.page(&p.Query)
		return known
	case e.Chunk != nil && q.Kind == graph.LookupExists:
		result.Found, known = e.Chunk.has(q.Neighbor), true
	case e.Window != nil && q.Kind == graph.LookupExists:
		result.Found, known = e.Window.has(q.Neighbor)
	case e.Window != nil && q.Kind == graph.LookupEdge:
		result.Time, result.Found, known = e.Window.get(q.Neighbor)
	case e.Window != nil && q.Kind == graph.LookupNewest:
		result, known = e.Window.newest(int(q.Limit))
	case e.Window != nil && q.Kind == graph.LookupCount:
		var n uint64
		n, known = e.Window.count(b.window.Since, b.window.Until)
		result.Value = int64(n)
	case e.Row != nil && q.Kind == graph.LookupCount:
		f := e.Row.field(CountField(q.List))
		result.Value, known = int64(max(f, 0)), f >= 0 || f == Absent
	case e.Row != nil && q.Kind == graph.LookupCounter:
		f := e.Row.field(MetricField(q.Metric))
		if known = f != Unknown; known && f != Absent {
			result.Found, result.Value = true, int64(f)
		}
	}
	if known {
		b.results[i] = result
	}
	return known
}

// readFromStorage sends the lookups that the cache could not serve to storage.
func (b *batch) readFromStorage(ctx context.Context, ro graph.ReadOptions, misses int) (*graph.Token, error) {
	b.r.stats.StorageReads.Add(uint64(misses))
	if misses == len(b.qs) {
		return b.r.storage.Lookup(ctx, ro, b.qs, b.window, b.results)
	}
	qs, results := make([]graph.Lookup, 0, misses), make([]graph.LookupResult, misses)
	for i := range b.states {
		if !b.states[i].done {
			qs = append(qs, b.qs[i])
		}
	}
	t, err := b.r.storage.Lookup(ctx, ro, qs, b.window, results)
	if err != nil {
		return nil, err
	}
	for i := range b.states {
		if !b.states[i].done {
			b.results[i], results = results[0], results[1:]
		}
	}
	if t.Timeline == b.token.Timeline {
		t.Merge(b.token)
	}
	return t, nil
}
