package cache

import (
	"context"
	"sync"
)

// Reader answers queries from entries where they can tell, and from storage
// where not.
type Reader struct {
	storage Storage
	source  Source
	polls   *Poller
	long    longLists
	scratch sync.Pool // of *scratch
	stats   Stats
}

// NewReader returns a Reader over storage. source is the uppermost tier.
func NewReader(storage Storage, source Source, polls *Poller) *Reader {
	return &Reader{storage: storage, source: source, polls: polls, scratch: sync.Pool{New: func() any { return new(scratch) }}}
}

// Stats returns the counters of this reader.
func (r *Reader) Stats() *Stats { return &r.stats }

// Read answers queries. The token it returns is opt's with what was seen.
func (r *Reader) Read(ctx context.Context, opt Options, qs []Query, as []Result) (Token, error) {
	if opt.Linearizable {
		r.stats.Linearizable.Add(uint64(len(qs)))
		return r.storage.Read(ctx, opt, qs, as)
	}
	b := batch{r: r, opt: &opt, qs: qs, as: as, scratch: r.scratch.Get().(*scratch)}
	defer b.done()
	b.asked = append(b.asked[:0], make([]asked, len(qs))...)
	b.token = opt.Token
	b.token.Seen = append(make([]SlotPosition, 0, min(len(opt.Token.Seen)+len(qs), MaxTokenSlots)), opt.Token.Seen...)
	b.need()
	for _, first := range [...]bool{true, false} {
		if err := b.round(ctx, first); err != nil {
			break // storage may answer all the same: a follower does where no leader is there to load from
		}
	}
	return b.rest(ctx)
}

// batch is one call of Read under way.
type batch struct {
	r     *Reader
	opt   *Options
	qs    []Query
	as    []Result
	token Token
	*scratch
}

// scratch is memory of a read that is used again by others. No tier keeps it.
type scratch struct {
	asked []asked
	index keyIndex
	wants []Request
	got   []Entry
}

// done gives the scratch back, without the entries that it held.
func (b *batch) done() {
	clear(b.got[:cap(b.got)])
	b.r.scratch.Put(b.scratch)
}

// asked is how far a query has come.
type asked struct {
	min     Position // that its answer must be at
	hash    uint64   // HasEdge of dense ids: of the chunk's key
	want    int      // its place in the round's wants, -1: none
	chunk   bool     // the chunk is asked before the window
	storage bool     // no entry may answer it
	done    bool
}

// need finds out the position that each answer must be at (CACHE R1).
func (b *batch) need() {
	b.r.polls.needs(b.qs, b.asked)
	t, unpolled := &b.opt.Token, uint64(0)
	for i := range b.asked {
		a := &b.asked[i]
		seen, ok := t.need(b.qs[i].Slot)
		if a.storage = a.storage || !ok || t.Timeline != 0 && t.Timeline != a.min.Timeline; a.storage {
			unpolled++
		}
		a.min.Number = max(a.min.Number, seen)
	}
	b.r.stats.FreshnessUnknown.Add(unpolled)
}

// key names the entry that may answer a query in a round.
func (b *batch) key(i int, first bool) (Key, bool) {
	q := &b.qs[i]
	switch q.Kind {
	case HasEdge:
		// The fact is in the OUT list. The IN list only follows it, so its
		// copy proves nothing about the edge (CACHE R5).
		switch {
		case q.List.In || !first && !q.Dense:
			return Key{}, false
		case !q.Dense:
			return WindowKey(q.Slot, q.List), true
		}
		chunk := ChunkKey(q.Slot, q.List, q.Peer)
		if first {
			b.asked[i].hash = chunk.hash()
			b.asked[i].chunk = b.r.long.isLong(b.asked[i].hash)
		}
		if b.asked[i].chunk == first {
			return chunk, true
		}
		return WindowKey(q.Slot, q.List), true
	case CountEdges:
		if q.Page.isAllTime() {
			return RowKey(q.Slot, q.List.Vertex), first
		}
		return WindowKey(q.Slot, q.List), first
	case ListPage:
		return WindowKey(q.Slot, q.List), first
	case ReadMetric:
		return RowKey(q.Slot, q.List.Vertex), first
	}
	return Key{}, false
}

// round loads the entries that may answer what is not answered, and answers from them.
func (b *batch) round(ctx context.Context, first bool) error {
	wants := b.wants[:0]
	b.index.clear(len(b.qs))
	for i := range b.qs {
		a := &b.asked[i]
		a.want = -1
		if a.done || a.storage {
			continue
		}
		key, ok := b.key(i, first)
		if !ok {
			continue
		}
		place, known := b.index.place(wants, &key)
		if !known {
			wants = append(wants, Request{Key: key, Min: a.min})
		}
		a.want = place
	}
	if len(wants) == 0 {
		return nil
	}
	b.wants = wants
	b.got = append(b.got[:0], make([]Entry, len(wants))...)
	got := b.got
	err := b.r.source.Load(ctx, wants, got)
	var answered, untold uint64
	for i := range b.qs {
		// What was found before something failed is as good: storage would be asked for it as well, and it is
		// storage that has failed.
		if j := b.asked[i].want; j >= 0 && (err == nil || !got[j].IsZero()) {
			b.answer(i, &wants[j], &got[j], &answered, &untold)
		}
	}
	b.r.stats.Hits.Add(answered)
	b.r.stats.NotCovered.Add(untold)
	return err
}

func (b *batch) answer(i int, want *Request, e *Entry, answered, untold *uint64) {
	q := &b.qs[i]
	if q.Kind == HasEdge && q.Dense {
		b.r.long.learn(want.Key.Kind, e, b.asked[i].hash)
	}
	switch {
	case e.IsZero() || !e.At.Covers(want.Min):
	case e.answer(q, &b.as[i]):
		b.asked[i].done = true
		b.token.See(q.Slot, e.At)
		*answered++
	default:
		*untold++
	}
}

// rest puts to storage what is not answered yet.
func (b *batch) rest(ctx context.Context) (Token, error) {
	var qs []Query
	var places []int
	for i := range b.asked {
		if !b.asked[i].done {
			qs, places = append(qs, b.qs[i]), append(places, i)
		}
	}
	if len(qs) == 0 {
		return b.token, nil
	}
	b.r.stats.StorageReads.Add(uint64(len(qs)))
	as := make([]Result, len(qs))
	// The token of the request, not of what the entries showed: what they
	// showed of other slots does not bind these answers.
	t, err := b.r.storage.Read(ctx, *b.opt, qs, as)
	if err != nil {
		return Token{}, err
	}
	for j, i := range places {
		b.as[i] = as[j]
	}
	for _, s := range b.token.Seen {
		t.See(s.Slot, Position{b.token.Timeline, s.Number})
	}
	t.Others = t.Others || b.token.Others
	return t, nil
}

// answer answers a query if the entry can tell.
func (e *Entry) answer(q *Query, a *Result) (known bool) {
	switch {
	case e.Chunk != nil && q.Kind == HasEdge:
		a.Found, known = e.Chunk.has(q.Peer), true
	case e.Window != nil && q.Kind == HasEdge:
		a.Found, known = e.Window.has(q.Peer)
	case e.Window != nil && q.Kind == CountEdges:
		a.Count, known = e.Window.count(q.Page.Since, q.Page.Until)
	case e.Window != nil && q.Kind == ListPage:
		a.Edges, a.More, known = e.Window.page(&q.Page)
	case e.Row != nil && q.Kind == CountEdges:
		f := e.Row.field(CountField(q.List))
		a.Count, known = uint64(max(f, 0)), f >= 0 || f == Absent
	case e.Row != nil && q.Kind == ReadMetric:
		f := e.Row.field(MetricField(q.Metric))
		if known = f != Unknown; known && f != Absent {
			a.Found, a.Value = true, int64(f)
		}
	}
	return known
}
