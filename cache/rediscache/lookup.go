package rediscache

import (
	"context"
	"strconv"
	"time"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
)

// outcome is the result of looking up one entry.
type outcome uint8

const (
	hit           outcome = iota
	absent                // the entry must be loaded from storage and written to Redis
	stale                 // the entry is too old; it is not reloaded, because the feeder will update it
	uninitialized         // the slot has no header, so nothing can be stored
	unavailable           // Redis could not be reached
	corrupt               // the entry must be loaded from storage and written to Redis
	throttled             // the lookup was skipped because the batch exceeds cache.MaxWindows
	numOutcomes
)

// lookup holds the state of one Load call.
type lookup struct {
	t          *Tier
	reqs       []cache.Request
	got        []cache.Entry
	storedOnly bool // omit entries that could not be stored in Redis
	*lookupBuffers
	decoder entryDecoder
}

// lookupBuffers is reused between lookups.
type lookupBuffers struct {
	outcomes []outcome
	headers  []slotHeader // headers[i] is the slot header used to read reqs[i]
	next     []int        // next[i] is the request after i in the same slotGroup, or -1
	groups   []slotGroup
	index    [graph.NumSlots]int32 // maps a slot to its index in groups plus 1; used only by groupBySlot
	keys     keyBuilder
	calls    []call
}

// slotID identifies a slot header.
type slotID struct {
	slot     graph.Slot
	timeline graph.Timeline
}

// slotGroup is a linked list of the requests that share a slot header.
type slotGroup struct {
	id         slotID
	min        graph.Position // highest minimum position of the requests
	nonce      nonce
	nonceKnown bool
	skipHeader bool
	nextInSlot int // group for the same slot on another timeline, or -1
	first      int // first request; lookup.next links the others
	last       int
	call       int // index of the MGET that fetches this group
	numKeys    int // how many keys of that MGET belong to this group

	// lookup.decodeGroup sets the following fields from the Redis reply.
	headerRead  bool           // the slot header was read, so nonce and minEntryPos are current
	minEntryPos graph.Position // lowest position stored in the fetched entries
	needsHeader bool           // an entry appeared stale because the slot header was not fetched
	retry       bool
}

// groupBySlot groups the requests by slot. It includes at most cache.MaxWindows requests for edge
// lists and skips the rest, because a very large Redis reply would time out and open the circuit
// breaker for all callers.
func (l *lookup) groupBySlot() []slotGroup {
	groups, index, windows := l.groups[:0], &l.index, 0
	for i := range l.reqs {
		if l.reqs[i].Key.Kind == cache.KindWindow {
			if windows++; windows > cache.MaxWindows {
				l.outcomes[i] = throttled
				continue
			}
		}
		id := slotID{l.reqs[i].Key.Slot, l.reqs[i].Min.Timeline}
		j := int(index[id.slot]) - 1
		for j >= 0 && groups[j].id != id {
			j = groups[j].nextInSlot
		}
		l.next[i] = -1
		if j >= 0 {
			g := &groups[j]
			l.next[g.last], g.last = i, i
			g.min = max(g.min, l.reqs[i].Min.Position)
			continue
		}
		groups = append(groups, slotGroup{
			id: id, min: l.reqs[i].Min.Position, nextInSlot: int(index[id.slot]) - 1, first: i, last: i,
		})
		index[id.slot] = int32(len(groups))
	}
	for i := range groups {
		index[groups[i].id.slot] = 0
	}
	l.groups = groups
	l.t.slots.apply(groups)
	return groups
}

// fetchAll reads the requested entries from Redis. It retries a slot's requests if their keys
// contained an outdated nonce. It also retries after a cache miss if it did not fetch the
// slot header along with the entries.
func (l *lookup) fetchAll(ctx context.Context) {
	groups := l.groupBySlot()
	for range 3 {
		if len(groups) == 0 {
			return
		}
		groups = l.fetch(ctx, groups)
	}
	for i := range groups {
		l.setOutcome(&groups[i], uninitialized) // The nonce changed on every attempt; report a miss.
	}
}

func (l *lookup) setOutcome(g *slotGroup, m outcome) {
	for i := g.first; i >= 0; i = l.next[i] {
		l.outcomes[i] = m
	}
}

// fetch reads groups in one pipeline and returns those that must be retried.
func (l *lookup) fetch(ctx context.Context, groups []slotGroup) (retry []slotGroup) {
	l.keys.reset(len(l.reqs) + len(groups))
	for i := range groups {
		g := &groups[i]
		before := len(l.keys.keys)
		if !g.skipHeader {
			l.keys.addHeader(g.id.timeline, g.id.slot)
		}
		for i := g.first; g.nonceKnown && i >= 0; i = l.next[i] {
			l.keys.addEntry(g.nonce, &l.reqs[i].Key)
		}
		g.numKeys = len(l.keys.keys) - before
	}
	replies := l.t.do(ctx, l.buildCalls(groups))
	for i := range groups {
		g := &groups[i]
		r := &replies[g.call]
		if r.err != nil {
			l.setOutcome(g, unavailable)
			continue
		}
		l.decodeGroup(g, r.values[:g.numKeys])
		r.values = r.values[g.numKeys:]
	}
	l.t.slots.update(groups)
	for i := range groups {
		if g := &groups[i]; g.retry {
			retry = append(retry, slotGroup{
				id: g.id, min: g.min, nonce: g.nonce, nonceKnown: true, first: g.first, last: g.last,
			})
		}
	}
	return retry
}

func (l *lookup) buildCalls(groups []slotGroup) []call {
	calls, keys, crossSlot := l.calls[:0], l.keys.keys, l.t.conn.allowsCrossSlot()
	for i := range groups {
		g := &groups[i]
		calls = appendMGet(calls, keys[:g.numKeys], crossSlot)
		g.call, keys = len(calls)-1, keys[g.numKeys:]
	}
	l.calls = calls
	return calls
}

// decodeGroup decodes the values fetched for g and sets the outcome of its requests.
func (l *lookup) decodeGroup(g *slotGroup, values [][]byte) {
	header := slotHeader{nonce: g.nonce}
	if !g.skipHeader {
		if values[0] == nil {
			l.setOutcome(g, uninitialized)
			return
		}
		var err error
		if header, err = decodeHeader(values[0]); err != nil {
			l.setOutcome(g, corrupt)
			return
		}
		g.retry = !g.nonceKnown || g.nonce != header.nonce
		if g.headerRead, g.nonce = true, header.nonce; g.retry {
			return
		}
		values = values[1:]
	}
	for i, j := g.first, 0; i >= 0; i, j = l.next[i], j+1 {
		l.headers[i] = header
		entryPos, m := l.decodeValue(i, header, values[j])
		if l.outcomes[i] = m; g.skipHeader && m != hit {
			g.retry, g.needsHeader = true, g.needsHeader || m == stale
		}
		if entryPos > 0 && (g.minEntryPos == 0 || entryPos < g.minEntryPos) {
			g.minEntryPos = entryPos
		}
	}
}

// decodeValue decodes the entry for request i. It also returns the position stored in the entry.
func (l *lookup) decodeValue(i int, header slotHeader, value []byte) (entryPos graph.Position, m outcome) {
	if value == nil {
		return 0, absent
	}
	w := &l.reqs[i]
	e, err := l.decoder.decode(w.Key.Kind, value, len(l.reqs)-i)
	if err != nil {
		return 0, corrupt
	}
	// The entry is up to date through header.applied even if its own position is older, because the
	// feeder rewrites only the entries that a change affects.
	entryPos = e.At.Position
	e.At = cache.Version{Timeline: w.Min.Timeline, Position: max(entryPos, header.applied)}
	if !e.At.Covers(w.Min) {
		return entryPos, stale
	}
	l.got[i] = e
	return entryPos, hit
}

// loadMissing loads missing entries from the next source and stores them in Redis.
func (l *lookup) loadMissing(ctx context.Context) error {
	var reqs []cache.Request
	var indexes []int
	for _, i := range l.selectLoads(ctx) {
		reqs, indexes = append(reqs, l.reqs[i]), append(indexes, i)
	}
	if len(reqs) == 0 {
		return nil
	}
	found := make([]cache.Entry, len(reqs))
	if err := l.t.next.Load(ctx, reqs, found); err != nil {
		return err
	}
	for j, i := range indexes {
		if found[j].IsZero() { // Storage does not consider this entry worth caching.
			l.t.rebuilds.Postpone(reqs[j].Key)
			continue
		}
		l.got[i] = found[j]
	}
	l.fill(ctx, indexes)
	return nil
}

// fillable reports whether the entry loaded for request i may be stored.
func (l *lookup) fillable(i int) bool {
	e := &l.got[i]
	return !e.IsZero() && l.outcomes[i] != unavailable && e.At.Timeline == l.reqs[i].Min.Timeline &&
		e.At.Position <= cache.MaxPosition
}

// selectLoads returns the indexes of the missing entries to load from storage. It applies the load
// limits, and takes a lease in Redis so that only one gateway loads each entry. Queries whose
// entries are not selected bypass the cache.
func (l *lookup) selectLoads(ctx context.Context) (indexes []int) {
	var calls []call
	var leased []int
	for i, m := range l.outcomes {
		if m != absent && m != corrupt && (m != unavailable || l.storedOnly) {
			continue
		}
		if len(indexes)+len(leased) == cache.MaxLoads {
			l.t.stats.Throttled.Add(1)
			continue
		}
		// Loading a vertex's counters (KindRow) is not rate limited, because it costs no more than an
		// uncached query.
		if l.reqs[i].Key.Kind != cache.KindRow && !l.t.rebuilds.Allow(l.reqs[i].Key) {
			l.t.stats.Throttled.Add(1)
			continue
		}
		if m == unavailable {
			indexes = append(indexes, i) // Redis is down, but the memory tier can still cache the entry.
			continue
		}
		key := leaseKey(l.headers[i].nonce, &l.reqs[i].Key)
		calls = append(calls, call{scriptLease, []string{key}, []string{millis(l.t.cfg.Lease)}})
		leased = append(leased, i)
	}
	for j, r := range l.t.do(ctx, calls) {
		if r.err == nil && string(r.values[0]) != "1" {
			l.t.stats.Throttled.Add(1)
			continue
		}
		// Record the miss only if this caller holds the lease to load the entry. recordMiss treats a
		// miss on a recently stored key as an eviction, which would be wrong for a caller that missed
		// just before the lease holder stored the entry.
		if i := leased[j]; l.outcomes[i] == absent {
			l.t.admission.recordMiss(l.entryKey(i))
		}
		indexes = append(indexes, leased[j])
	}
	return indexes
}

func (l *lookup) entryKey(i int) string {
	return entryKey(l.headers[i].nonce, &l.reqs[i].Key)
}

func millis(d time.Duration) string { return strconv.FormatInt(max(d.Milliseconds(), 1), 10) }

// fill stores loaded entries in Redis. An entry that Redis rejects is still valid for this read.
func (l *lookup) fill(ctx context.Context, indexes []int) {
	var calls []call
	var called []int
	for _, i := range indexes {
		if !l.fillable(i) {
			l.markNotStored(i)
			continue
		}
		w, value := &l.reqs[i], encodeEntry(&l.got[i])
		if !l.t.admission.shouldStore(w.Key.Kind, len(value), l.t.cfg.Rand) {
			l.t.stats.Throttled.Add(1)
			l.markNotStored(i)
			continue
		}
		called = append(called, i)
		calls = append(calls, call{
			scriptFill,
			[]string{headerKey(w.Min.Timeline, w.Key.Slot), l.entryKey(i)},
			[]string{encodeNumber(uint64(l.headers[i].nonce)), value, millis(l.t.randomTTL())},
		})
	}
	for j, r := range l.t.do(ctx, calls) {
		switch {
		case r.err != nil:
			l.markNotStored(called[j])
		case string(r.values[0]) == "1":
			l.t.admission.recordStore(calls[j].keys[1])
			l.t.stats.Fills.Add(1)
		default:
			l.t.stats.FillsRejected.Add(1)
		}
	}
}

func (l *lookup) markNotStored(i int) {
	if l.storedOnly {
		l.got[i] = cache.Entry{}
	}
}
