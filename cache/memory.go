package cache

import (
	"context"
	"slices"
	"sync/atomic"
	"time"
)

// MemoryTier keeps the entries that are asked for again and again in the memory of this process. A
// copy carries its position and is used by the same test as any other entry (CACHE R2), so
// it adds nothing to how old an answer can be.
type MemoryTier struct {
	flights       *SingleFlight
	top           *TopK
	now           func() time.Time
	reads         *readCounter
	admitAfter    uint64
	loadTimeout   time.Duration
	table         *entryTable // nil: none are kept
	invalidations atomic.Uint64
	stats         MemoryStats
}

// MemoryStats count what became of the entries that were wanted of a Hot.
type MemoryStats struct {
	Hits   atomic.Uint64
	Absent atomic.Uint64 // no copy
	Stale  atomic.Uint64 // there was a copy, from before what was wanted
}

// memoryTTL is for how long a copy is used, though its position would do for longer: by then
// what an operator has dropped is gone everywhere, also where that was not heard.
const memoryTTL = 10 * time.Second

// NewMemoryTier returns a Hot over a source. An entry is kept when it was looked for so many times
// lately, in up to maxBytes. 0 bytes: it keeps no copies, and only finds out what is hot. What it
// lacks is waited for so long, and for half of the time that the caller has left: only leaders give
// entries, and the question itself is answered also where there is none. 0: as long as it takes.
func NewMemoryTier(next Source, top *TopK, admitAfter, maxBytes uint64, loadTimeout time.Duration) *MemoryTier {
	m := &MemoryTier{flights: NewSingleFlight(next), top: top, now: time.Now, reads: new(readCounter), admitAfter: admitAfter, loadTimeout: loadTimeout}
	if maxBytes > 0 {
		m.table = newEntryTable(maxBytes)
	}
	return m
}

// Stats returns the counters of this tier.
func (m *MemoryTier) Stats() *MemoryStats { return &m.stats }

// Top returns the n keys that are asked for most, the most asked for first.
func (m *MemoryTier) Top(n int) []HotKey { return m.top.Top(n) }

// Bytes is about how much memory the copies take.
func (m *MemoryTier) Bytes() uint64 {
	if m.table == nil {
		return 0
	}
	return uint64(max(m.table.bytes.Load(), 0))
}

// Load implements Source. Callers that miss the same hot entry at the same time share
// one load of it.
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
		if m.invalidations.Load() != invalidations { // what was loaded may be what was dropped
			break
		}
		if !got[i].IsZero() && m.reads.add(&reqs[i].Key) >= m.admitAfter {
			m.table.put(reqs[i].Key, got[i], m.now())
		}
	}
	return nil
}

// withLoadTimeout bounds how long is waited for what is not here.
func (m *MemoryTier) withLoadTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if m.loadTimeout == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, FallbackTimeout(ctx, m.loadTimeout))
}

// FallbackTimeout is how long to wait for an answer that storage can give as well: most, and half of the time
// that the caller has left.
func FallbackTimeout(ctx context.Context, limit time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(limit, time.Until(deadline)/2)
	}
	return limit
}

// lookup gives the entries of which there are copies that will do, and returns the places of
// the others.
func (m *MemoryTier) lookup(reqs []Request, got []Entry) (remaining []int) {
	var stale uint64
	now := m.now()
	for i := range reqs {
		c := m.table.get(&reqs[i].Key)
		if c != nil && now.Sub(c.storedAt) <= memoryTTL {
			if c.entry.At.Covers(reqs[i].Min) {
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

// Invalidate forgets the copies of a vertex.
func (m *MemoryTier) Invalidate(v Vertex) {
	if m.table != nil {
		m.invalidations.Add(1)
		m.table.deleteVertex(v)
	}
}
