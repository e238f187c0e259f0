package rediscache

import (
	"context"
	"sync"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
)

// outcome is the result of looking up one entry.
type outcome uint8

const (
	hit           outcome = iota
	absent                // the entry must be loaded from storage and written to Redis
	stale                 // the entry is too old; it is not reloaded, because the feeder will update it
	uninitialized         // the slot has no header, so nothing can be stored
	unavailable           // Redis could not be reached
	corrupt               // the entry must be loaded from storage, and its slot must be invalidated
	throttled             // the lookup was skipped because the batch exceeds cache.MaxLists
	numOutcomes
)

// maxFetches limits the round trips of a lookup. It needs more than one only if it has guessed a nonce wrong.
const maxFetches = 3

// A lookup reads the entries that one or more callers have requested. Each caller checks the positions of its own.
type lookup struct {
	tier    *Tier
	reqs    []cache.Request // have distinct keys, and the highest Min of all callers
	results []result        // results[i] belongs to reqs[i]
	fetched chan struct{}   // closed when results is set
}

type result struct {
	outcome outcome           // never stale or throttled, which depend on the caller
	header  layout.SlotHeader // has the nonce in the entry's Redis key

	// If load is set, the remaining fields must not be read until it is done.
	load         *shardLoad
	entry        cache.Entry
	reachedRedis bool // Redis has replied to the fill of the entry
}

// run fetches the entries from Redis, and then loads the missing ones.
func (l *lookup) run(ctx context.Context) {
	l.results = make([]result, len(l.reqs))
	indexes := make([]int, len(l.reqs))
	for i := range indexes {
		indexes[i] = i
	}
	for attempt := 0; attempt < maxFetches && len(indexes) > 0; attempt++ {
		indexes = l.fetch(ctx, indexes)
	}

	// The callers are released before the loads start, so a page of hits does not wait for the misses of another.
	loads := l.planLoads()
	close(l.fetched)

	var running sync.WaitGroup
	for _, load := range loads { // any order: the loads are independent
		running.Go(func() { load.run(ctx) })
	}
	running.Wait()
}

// cutSlot splits off the leading requests that share a slot header.
func (l *lookup) cutSlot(indexes []int) (group, rest []int) {
	n := 1
	for n < len(indexes) && l.reqs[indexes[n]].Key.Slot == l.reqs[indexes[0]].Key.Slot {
		n++
	}
	return indexes[:n], indexes[n:]
}

// fetch reads entries together with their slot headers in one round trip. It returns the requests
// that must be retried because their keys contained an outdated nonce.
func (l *lookup) fetch(ctx context.Context, indexes []int) (retry []int) {
	var calls []call
	var group []int
	keys := layout.NewStringsBuilder(2 * len(indexes))
	crossSlot := l.tier.conn.allowsCrossSlot()

	// A header and its entries must be in the same MGET. The position in the header says nothing about an entry that
	// was read at another time.
	for rest := indexes; len(rest) > 0; {
		group, rest = l.cutSlot(rest)
		first := &l.reqs[group[0]]
		from := len(keys.Strings())
		keys.AddHeaderKey(l.tier.namespace(), first.Key.Slot)

		// The key of an entry contains the nonce of its header. Using the last known nonce saves a round trip.
		guess := layout.Nonce(l.tier.nonces[first.Key.Slot].Load())
		for _, i := range group {
			l.results[i].header.Nonce = guess
			keys.AddEntryKey(guess, &l.reqs[i].Key)
		}
		calls = appendMGet(calls, keys.Strings()[from:], crossSlot)
	}

	// The replies have the order of the keys: each header is followed by its entries.
	for j, r := range l.tier.do(ctx, calls) {
		for at := 0; at < len(calls[j].keys); at += 1 + len(group) {
			group, indexes = l.cutSlot(indexes)
			if r.err != nil {
				l.setOutcome(group, unavailable)
			} else if !l.decodeGroup(group, r.values[at], r.values[at+1:]) {
				l.setOutcome(group, uninitialized) // This remains if the nonce changes on every attempt.
				retry = append(retry, group...)
			}
		}
	}

	return retry
}

func (l *lookup) setOutcome(group []int, o outcome) {
	for _, i := range group {
		l.results[i].outcome = o
	}
}

// decodeGroup sets the outcomes of requests that share a slot header. It returns false if the header
// has another nonce than the keys that were read.
func (l *lookup) decodeGroup(group []int, rawHeader []byte, values [][]byte) bool {
	header, err := layout.DecodeHeader(rawHeader)
	switch {
	case rawHeader == nil:
		l.setOutcome(group, uninitialized)
	case err != nil:
		l.setOutcome(group, corrupt)
	case header.Nonce != l.results[group[0]].header.Nonce:
		l.tier.nonces[l.reqs[group[0]].Key.Slot].Store(uint64(header.Nonce))
		return false
	default:
		for j, i := range group {
			l.results[i].decode(l.reqs[i].Key.Kind, header, values[j])
		}
	}
	return true
}

// decode sets r from the values of its slot header and its entry.
func (r *result) decode(kind cache.Kind, header layout.SlotHeader, value []byte) {
	r.header = header
	if value == nil {
		r.outcome = absent
		return
	}

	e, err := layout.DecodeEntry(kind, value)
	if err != nil {
		r.outcome = corrupt
		return
	}

	// The entry is up to date through header.Applied even if its own position is older, because the
	// feeder rewrites only the entries that a change affects.
	e.At = max(e.At, header.Applied)
	r.entry = e
	r.outcome = hit
}

// planLoads groups the missing entries by shard. It applies the load limits. Queries whose entries are not loaded
// bypass the cache.
func (l *lookup) planLoads() map[uint32]*shardLoad {
	loads := map[uint32]*shardLoad{}
	planned := 0
	for i := range l.results {
		// While Redis is unavailable, the memory tier can still cache the entry.
		r := &l.results[i]
		if r.outcome == hit || r.outcome == uninitialized {
			continue
		}

		req := l.reqs[i]
		if planned == cache.MaxLoads || !l.tier.allowLoad(req.Key) {
			l.tier.stats.Throttled.Add(1)
			continue
		}
		planned++

		shard := l.tier.cfg.ShardOf(req.Key.Slot)
		if loads[shard] == nil {
			loads[shard] = &shardLoad{tier: l.tier, done: make(chan struct{})}
		}
		r.load = loads[shard]

		// The shard has reached the header's position. It may never reach the one in a caller's token, and waiting for
		// that would delay the other callers.
		req.Min = min(req.Min, r.header.Applied)
		r.load.reqs = append(r.load.reqs, req)
		r.load.results = append(r.load.results, r)
	}
	return loads
}
