package cache

import (
	"context"
	"sync"

	"github.com/lianadb/liana/graph"
)

// Reader serves queries from cached entries if possible, and from storage otherwise.
type Reader struct {
	storage Storage
	source  Source
	poller  *Poller
	hints   chunkHints
	scratch sync.Pool // holds *scratch
	stats   Stats
}

// NewReader returns a Reader whose top cache tier is source.
func NewReader(storage Storage, source Source, poller *Poller) *Reader {
	return &Reader{storage: storage, source: source, poller: poller, scratch: sync.Pool{New: func() any { return new(scratch) }}}
}

// Stats returns the reader's counters.
func (r *Reader) Stats() *Stats { return &r.stats }

// Read executes qs and stores the result of qs[i] in results[i]. It returns a consistency token
// that covers both opt.Token and the data that was read.
func (r *Reader) Read(ctx context.Context, opt Options, qs []Query, results []Result) (graph.Token, error) {
	b := batch{r: r, opt: &opt, qs: qs, results: results, scratch: r.scratch.Get().(*scratch)}
	defer b.release()
	b.readAllFromCache(ctx)
	return b.readFromStorage(ctx)
}

// ReadCached is like Read, but does not send queries to storage. If the cache cannot serve all of
// them, it returns false and increments Stats.StorageReads, on the assumption that the caller then
// reads from storage.
func (r *Reader) ReadCached(ctx context.Context, opt Options, qs []Query, results []Result) (graph.Token, bool) {
	b := batch{r: r, opt: &opt, qs: qs, results: results, scratch: r.scratch.Get().(*scratch)}
	defer b.release()
	b.readAllFromCache(ctx)
	for i := range b.states {
		if !b.states[i].done {
			r.stats.StorageReads.Add(1)
			return graph.Token{}, false
		}
	}
	return b.token, true
}

// MayContain executes HasEdge queries without reading storage. It sets results[i].Found to false if
// the cache shows that the list of qs[i] does not contain the peer, and to true otherwise.
//
// MayContain also uses lists of incoming edges. Those lists are updated asynchronously, so a result
// of false does not prove that the edge itself is absent.
func (r *Reader) MayContain(ctx context.Context, opt Options, qs []Query, results []Result) graph.Token {
	b := batch{r: r, opt: &opt, qs: qs, results: results, scratch: r.scratch.Get().(*scratch), allowInverse: true}
	defer b.release()
	b.readAllFromCache(ctx)
	var remaining uint64
	for i := range b.states {
		if results[i].Found = results[i].Found || !b.states[i].done; results[i].Found {
			remaining++
		}
	}
	r.stats.StorageReads.Add(remaining)
	return b.token
}

// readAllFromCache initializes the batch and executes the queries that the cache can serve.
func (b *batch) readAllFromCache(ctx context.Context) {
	opt, qs := b.opt, b.qs
	b.states = append(b.states[:0], make([]queryState, len(qs))...)
	b.token = opt.Token
	b.token.Seen = append(make([]graph.SlotPosition, 0, min(len(opt.Token.Seen)+len(qs), graph.MaxTokenSlots)), opt.Token.Seen...)
	b.setMinPositions()
	for _, first := range [...]bool{true, false} {
		if err := b.readFromCache(ctx, first); err != nil {
			break // Fall back to storage. Loading entries needs a leader, but queries can use a follower.
		}
	}
}

// batch holds the state of one Read call.
type batch struct {
	r       *Reader
	opt     *Options
	qs      []Query
	results []Result
	token   graph.Token
	*scratch

	allowInverse bool // HasEdge queries may use lists of incoming edges
}

// scratch holds buffers that are reused between reads. Tiers must not retain them.
type scratch struct {
	states  []queryState
	index   keyIndex
	reqs    []Request
	entries []Entry
}

// release clears references to entries and returns the buffers to the pool.
func (b *batch) release() {
	clear(b.entries[:cap(b.entries)])
	b.r.scratch.Put(b.scratch)
}

type queryState struct {
	min        Position // oldest position at which a cache entry may serve the query
	floor      uint64   // the token's floor for the query's slot
	hash       uint64   // hash of the chunk key, for HasEdge
	request    int      // index into reqs, or -1
	chunkFirst bool     // look up the list's Chunk before its Window
	tryOther   bool     // the query may be served by the other kind of entry (Window or Chunk)
	bypass     bool     // only storage may serve the query
	done       bool
}

// setMinPositions sets, for each query, the change log position that a cache entry must have
// reached to satisfy both the staleness bound and the request's consistency token.
func (b *batch) setMinPositions() {
	t, bypassed := &b.opt.Token, uint64(0)
	if len(t.Floors) > 0 {
		for i := range b.states {
			b.states[i].floor = t.Floor(b.qs[i].Slot)
		}
	}
	b.r.poller.setMinPositions(b.qs, b.states)
	for i := range b.states {
		state := &b.states[i]
		seen, ok := tokenMinPosition(t, b.qs[i].Slot)
		ok = ok && (t.Timeline == 0 || t.Timeline == state.min.Timeline) && (b.opt.Timeline == 0 || b.opt.Timeline == state.min.Timeline)
		if state.bypass = state.bypass || !ok; state.bypass {
			bypassed++
		}
		state.min.Number = max(state.min.Number, seen)
	}
	b.r.stats.FreshnessUnknown.Add(bypassed)
}

// key returns the cache key to look up for query i, if any. Read makes two passes over the cache,
// so that a HasEdge query can try both the list's newest edges (Window) and its bitmap (Chunk).
// first is true in the first pass.
func (b *batch) key(i int, first bool) (Key, bool) {
	q := &b.qs[i]
	switch q.Kind {
	case HasEdge:
		// Only the source vertex's outgoing list is authoritative for whether an edge exists. Incoming
		// lists are updated asynchronously, so even a freshly cached one can be missing the edge.
		if q.List.Dir == graph.In && !b.allowInverse || !first && !b.states[i].tryOther {
			return Key{}, false
		}
		chunk := ChunkKey(q.Slot, q.List, q.Peer)
		if first {
			b.states[i].hash = chunk.hash()
			b.states[i].chunkFirst = b.r.hints.preferChunk(b.states[i].hash)
		}
		if b.states[i].chunkFirst == first {
			return chunk, true
		}
		return WindowKey(q.Slot, q.List), true
	case CountEdges:
		if q.Page.isAllTime() {
			return RowKey(q.Slot, q.List.Vertex), first
		}
		return WindowKey(q.Slot, q.List), first
	case GetEdge:
		return WindowKey(q.Slot, q.List), first && q.List.Dir != graph.In
	case ListPage:
		return WindowKey(q.Slot, q.List), first
	case ReadMetric:
		return RowKey(q.Slot, q.List.Vertex), first
	}
	return Key{}, false
}

// readFromCache loads cache entries for the queries that have no result yet and evaluates those queries.
func (b *batch) readFromCache(ctx context.Context, first bool) error {
	reqs := b.reqs[:0]
	b.index.reset(len(b.qs))
	for i := range b.qs {
		state := &b.states[i]
		state.request = -1
		if state.done || state.bypass {
			continue
		}
		key, ok := b.key(i, first)
		if !ok {
			continue
		}
		index, known := b.index.findOrAdd(reqs, &key)
		if !known {
			reqs = append(reqs, Request{Key: key, Min: state.min})
		}
		state.request = index
	}
	if len(reqs) == 0 {
		return nil
	}
	b.reqs = reqs
	b.entries = append(b.entries[:0], make([]Entry, len(reqs))...)
	got := b.entries
	err := b.r.source.Load(ctx, reqs, got)
	var hits, notCovered uint64
	for i := range b.qs {
		// Even if the load failed, use the entries that it did return, so that fewer queries fall back
		// to storage while storage is failing.
		if j := b.states[i].request; j >= 0 && (err == nil || !got[j].IsZero()) {
			b.resolve(i, &reqs[j], &got[j], &hits, &notCovered)
		}
	}
	b.r.stats.Hits.Add(hits)
	b.r.stats.NotCovered.Add(notCovered)
	return err
}

func (b *batch) resolve(i int, req *Request, e *Entry, hits, notCovered *uint64) {
	q := &b.qs[i]
	if q.Kind == HasEdge {
		b.states[i].tryOther = req.Key.Kind == KindChunk || e.Window != nil && e.Window.isDense()
		b.r.hints.observe(req.Key.Kind, e, b.states[i].hash)
	}
	switch {
	case e.IsZero() || !e.At.Covers(req.Min):
	case e.evaluate(q, &b.results[i]):
		b.states[i].done = true
		Observe(&b.token, q.Slot, e.At)
		*hits++
	default:
		*notCovered++
	}
}

// readFromStorage sends the queries that the cache could not serve to storage.
func (b *batch) readFromStorage(ctx context.Context) (graph.Token, error) {
	var qs []Query
	var indexes []int
	for i := range b.states {
		if !b.states[i].done {
			qs, indexes = append(qs, b.qs[i]), append(indexes, i)
		}
	}
	if len(qs) == 0 {
		return b.token, nil
	}
	b.r.stats.StorageReads.Add(uint64(len(qs)))
	results := make([]Result, len(qs))
	// Pass the request's original token, not b.token. b.token has advanced to include the data read
	// from the cache, so it would make storage wait for writes that the caller did not require.
	t, err := b.r.storage.Read(ctx, *b.opt, qs, results)
	if err != nil {
		return graph.Token{}, err
	}
	for j, i := range indexes {
		b.results[i] = results[j]
	}
	for _, s := range b.token.Seen {
		Observe(&t, s.Slot, Position{b.token.Timeline, s.Pos})
	}
	t.Overflow = t.Overflow || b.token.Overflow
	return t, nil
}

// evaluate computes the result of q. It returns false if the entry lacks the necessary data.
func (e *Entry) evaluate(q *Query, result *Result) (known bool) {
	switch {
	case e.Chunk != nil && q.Kind == HasEdge:
		result.Found, known = e.Chunk.has(q.Peer), true
	case e.Window != nil && q.Kind == HasEdge:
		result.Found, known = e.Window.has(q.Peer)
	case e.Window != nil && q.Kind == GetEdge:
		result.Value, result.Found, known = e.Window.get(q.Peer)
	case e.Window != nil && q.Kind == CountEdges:
		result.Count, known = e.Window.count(q.Page.Since, q.Page.Until)
	case e.Window != nil && q.Kind == ListPage:
		result.Edges, result.More, known = e.Window.page(&q.Page)
	case e.Row != nil && q.Kind == CountEdges:
		f := e.Row.field(CountField(q.List))
		result.Count, known = uint64(max(f, 0)), f >= 0 || f == Absent
	case e.Row != nil && q.Kind == ReadMetric:
		f := e.Row.field(MetricField(q.Metric))
		if known = f != Unknown; known && f != Absent {
			result.Found, result.Value = true, int64(f)
		}
	}
	return known
}
