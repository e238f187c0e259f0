package cache

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
)

// MemoryTier caches frequently read entries in process memory. It adds no staleness because, like
// every cache tier, it serves only entries that include all changes up to Request.Min.
type MemoryTier struct {
	flights       *SingleFlight
	top           *TopK
	now           func() time.Time
	reads         *readCounter
	admitAfter    uint64
	loadTimeout   time.Duration
	table         *entryTable // nil if in-memory caching is disabled
	invalidations atomic.Uint64
	stats         MemoryStats
}

// MemoryStats counts lookups in a MemoryTier by result.
type MemoryStats struct {
	Hits   atomic.Uint64
	Absent atomic.Uint64 // the entry was missing or expired
	Stale  atomic.Uint64 // the entry was older than the required position
}

// memoryTTL is how long an entry stays in a gateway's memory cache. It ensures that the entry is dropped
// even if the gateway misses an operator's invalidation request. Consistency does not depend on this limit.
const memoryTTL = 10 * time.Second

// NewMemoryTier returns a MemoryTier that loads missing entries from next. It caches an entry once
// the entry's recent misses reach admitAfter, and holds up to maxBytes. If maxBytes is 0, it only
// tracks hot keys.
//
// A nonzero loadTimeout limits each load from next; see FallbackTimeout. Loading an entry needs the
// shard leader. If the leader is down, the timeout leaves time to query a follower instead.
func NewMemoryTier(next Source, top *TopK, admitAfter, maxBytes uint64, loadTimeout time.Duration) *MemoryTier {
	m := &MemoryTier{
		flights:     NewSingleFlight(next),
		top:         top,
		now:         time.Now,
		reads:       new(readCounter),
		admitAfter:  admitAfter,
		loadTimeout: loadTimeout,
	}
	if maxBytes > 0 {
		m.table = newEntryTable(maxBytes)
	}
	return m
}

// Stats returns the tier's counters.
func (m *MemoryTier) Stats() *MemoryStats { return &m.stats }

// Top returns the n most frequently read keys in descending order.
func (m *MemoryTier) Top(n int) []HotKey { return m.top.Top(n) }

// HotSet returns the n most frequently read keys, which are the best ones to load into an empty
// cache. See TopK.HotSet.
func (m *MemoryTier) HotSet(n int) []HotKey { return m.top.HotSet(n) }

// Bytes returns the approximate size of the cached entries.
func (m *MemoryTier) Bytes() uint64 {
	if m.table == nil {
		return 0
	}
	return uint64(max(m.table.bytes.Load(), 0))
}

// Load implements Source. Concurrent misses on a hot key share one load.
func (m *MemoryTier) Load(ctx context.Context, reqs []Request, got []Entry) error {
	m.top.touch(reqs)
	if m.table == nil {
		m.stats.Absent.Add(uint64(len(reqs)))
		ctx, cancel := m.withLoadTimeout(ctx)
		defer cancel()
		return m.flights.next.Load(ctx, reqs, got)
	}

	remaining := m.lookup(reqs, got)
	if len(remaining) == 0 {
		return nil
	}

	ctx, cancel := m.withLoadTimeout(ctx)
	defer cancel()

	invalidations := m.invalidations.Load()
	if hot := m.top.areHot(reqs, remaining); !slices.Contains(hot, true) {
		if err := loadSubset(ctx, m.flights.next, reqs, got, remaining); err != nil {
			return err
		}
	} else if err := m.flights.load(ctx, reqs, got, remaining, hot); err != nil {
		return err
	}

	for _, i := range remaining {
		if m.invalidations.Load() != invalidations { // Do not cache entries that may predate an Invalidate call.
			break
		}
		// An outdated entry has been admitted before. Any write to its slot makes it stale.
		if k := &reqs[i].Key; !got[i].IsZero() && (m.table.get(k) != nil || m.reads.add(k) >= m.admitAfter) {
			cached := got[i]
			cached.FromStorage = false
			m.table.put(reqs[i].Key, cached, m.now())
		}
	}

	return nil
}

func (m *MemoryTier) withLoadTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if m.loadTimeout == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, FallbackTimeout(ctx, m.loadTimeout))
}

// FallbackTimeout returns limit or half the time until ctx's deadline, whichever is shorter. This
// leaves the caller time to fall back to storage.
func FallbackTimeout(ctx context.Context, limit time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(limit, time.Until(deadline)/2)
	}
	return limit
}

// lookup stores the hits in got and returns the indexes of the misses.
func (m *MemoryTier) lookup(reqs []Request, got []Entry) (remaining []int) {
	var stale uint64
	now := m.now()
	for i := range reqs {
		c := m.table.get(&reqs[i].Key)
		if c != nil && now.Sub(c.storedAt) <= memoryTTL {
			if c.entry.At >= reqs[i].Min {
				got[i] = c.entry
				continue
			}
			stale++
		}

		if remaining == nil {
			remaining = make([]int, 0, len(reqs)-i)
		}
		remaining = append(remaining, i)
	}

	m.stats.Hits.Add(uint64(len(reqs) - len(remaining)))
	if len(remaining) > 0 {
		m.stats.Absent.Add(uint64(len(remaining)) - stale)
		m.stats.Stale.Add(stale)
	}
	return remaining
}

// Invalidate removes all entries of a vertex.
func (m *MemoryTier) Invalidate(v graph.Vertex) {
	if m.table != nil {
		m.invalidations.Add(1)
		m.table.deleteVertex(v)
	}
}
