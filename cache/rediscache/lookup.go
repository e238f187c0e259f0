package rediscache

import (
	"context"
	"strconv"
	"time"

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
	corrupt               // the entry must be loaded from storage and written to Redis
	throttled             // the lookup was skipped because the batch exceeds cache.MaxLists
	numOutcomes
)

// lookup holds the state of one Load call.
type lookup struct {
	t          *Tier
	reqs       []cache.Request
	got        []cache.Entry
	storedOnly bool           // omit entries that could not be stored in Redis
	outcomes   []outcome      // outcomes[i] belongs to reqs[i]
	nonces     []layout.Nonce // nonces[i] is the nonce in the Redis key of reqs[i]
	decoder    layout.EntryDecoder
}

// fetchAll reads the requested entries from Redis. It skips the requests for edge lists beyond
// cache.MaxLists, because a very large reply would time out and open the circuit breaker for all
// callers.
func (l *lookup) fetchAll(ctx context.Context) {
	indexes := make([]int, 0, len(l.reqs))
	lists := 0
	for i := range l.reqs {
		if l.reqs[i].Key.Kind == cache.KindNewestEdges {
			if lists++; lists > cache.MaxLists {
				l.outcomes[i] = throttled
				continue
			}
		}
		indexes = append(indexes, i)
	}
	for attempt := 0; attempt < 3 && len(indexes) > 0; attempt++ {
		indexes = l.fetch(ctx, indexes)
	}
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
	keys := layout.NewKeyBuilder(2 * len(indexes))
	crossSlot := l.t.conn.allowsCrossSlot()

	for rest := indexes; len(rest) > 0; {
		group, rest = l.cutSlot(rest)
		first := &l.reqs[group[0]]
		from := len(keys.Keys())
		keys.AddHeader(l.t.namespace(), first.Key.Slot)

		guess := layout.Nonce(l.t.nonces[first.Key.Slot].Load())
		for _, i := range group {
			l.nonces[i] = guess
			keys.AddEntry(guess, &l.reqs[i].Key)
		}
		calls = appendMGet(calls, keys.Keys()[from:], crossSlot)
	}

	for j, r := range l.t.do(ctx, calls) {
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

func (l *lookup) setOutcome(group []int, m outcome) {
	for _, i := range group {
		l.outcomes[i] = m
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
	case header.Nonce != l.nonces[group[0]]:
		l.t.nonces[l.reqs[group[0]].Key.Slot].Store(uint64(header.Nonce))
		return false
	default:
		for j, i := range group {
			l.outcomes[i] = l.decodeValue(i, header, values[j])
		}
	}
	return true
}

// decodeValue decodes the entry for request i.
func (l *lookup) decodeValue(i int, header layout.SlotHeader, value []byte) outcome {
	if value == nil {
		return absent
	}
	w := &l.reqs[i]
	e, err := l.decoder.Decode(w.Key.Kind, value, len(l.reqs)-i)
	if err != nil {
		return corrupt
	}
	// The entry is up to date through header.Applied even if its own position is older, because the
	// feeder rewrites only the entries that a change affects.
	e.At = max(e.At, header.Applied)
	if e.At < w.Min {
		return stale
	}
	l.got[i] = e
	return hit
}

// loadMissing loads missing entries from the next source and stores them in Redis.
func (l *lookup) loadMissing(ctx context.Context) error {
	var reqs []cache.Request
	var indexes []int
	for _, i := range l.selectLoads() {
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
		l.got[i].FromStorage = true
	}

	l.fill(ctx, indexes)
	return nil
}

// fillable reports whether the entry loaded for request i may be stored.
func (l *lookup) fillable(i int) bool {
	e := &l.got[i]
	return !e.IsZero() && l.outcomes[i] != unavailable && e.At <= cache.MaxPosition
}

// selectLoads returns the indexes of the missing entries to load from storage. It applies the load
// limits. Queries whose entries are not selected bypass the cache.
func (l *lookup) selectLoads() (indexes []int) {
	for i, m := range l.outcomes {
		// While Redis is down, the memory tier can still cache the entry.
		forMemoryTier := m == unavailable && !l.storedOnly
		if m != absent && m != corrupt && !forMemoryTier {
			continue
		}
		switch key := &l.reqs[i].Key; {
		case len(indexes) == cache.MaxLoads:
			l.t.stats.Throttled.Add(1)
		// Loading a counts entry is not rate limited, because it costs little more than an uncached query.
		case key.Kind != cache.KindCounts && !l.t.rebuilds.Allow(*key):
			l.t.stats.Throttled.Add(1)
		default:
			indexes = append(indexes, i)
		}
	}
	return indexes
}

func (l *lookup) entryKey(i int) string {
	return layout.EntryKey(l.nonces[i], &l.reqs[i].Key)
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

		w := &l.reqs[i]
		value := layout.EncodeEntry(&l.got[i])
		if !l.t.admission.shouldStore(w.Key.Kind, len(value), l.t.cfg.Rand) {
			l.t.admission.recordMiss(l.entryKey(i))
			l.t.stats.Throttled.Add(1)
			l.markNotStored(i)
			continue
		}

		called = append(called, i)
		calls = append(calls, call{
			scriptFill,
			[]string{layout.HeaderKey(l.t.namespace(), w.Key.Slot), l.entryKey(i)},
			[]string{layout.EncodeNumber(uint64(l.nonces[i])), value, millis(l.t.randomTTL())},
		})
	}

	for j, r := range l.t.do(ctx, calls) {
		switch {
		case r.err != nil:
			l.markNotStored(called[j])

		case string(r.values[0]) == "1":
			// Only now is the miss certain. If the entry had been stored by a concurrent caller,
			// recordMiss would mistake the miss for an eviction.
			l.t.admission.recordMiss(calls[j].keys[1])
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
