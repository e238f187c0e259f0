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
	next   *SingleFlight
	top    *TopK
	now    func() time.Time
	reads  *reads
	after  uint64
	wait   time.Duration
	copies *copies // nil: none are kept
	drops  atomic.Uint64
	stats  MemoryStats
}

// MemoryStats count what became of the entries that were wanted of a Hot.
type MemoryStats struct {
	Hits   atomic.Uint64
	Absent atomic.Uint64 // no copy
	Stale  atomic.Uint64 // there was a copy, from before what was wanted
}

// hotKeep is for how long a copy is used, though its position would do for longer: by then
// what an operator has dropped is gone everywhere, also where that was not heard.
const hotKeep = 10 * time.Second

// NewMemoryTier returns a Hot over a source. An entry is kept when it was looked for so many times
// lately, in up to maxBytes. 0 bytes: it keeps no copies, and only finds out what is hot. What it
// lacks is waited for so long, and for half of the time that the caller has left: only leaders give
// entries, and the question itself is answered also where there is none. 0: as long as it takes.
func NewMemoryTier(next Source, top *TopK, after, maxBytes uint64, wait time.Duration) *MemoryTier {
	h := &MemoryTier{next: NewSingleFlight(next), top: top, now: time.Now, reads: new(reads), after: after, wait: wait}
	if maxBytes > 0 {
		h.copies = newCopies(maxBytes)
	}
	return h
}

// Stats returns the counters of this tier.
func (h *MemoryTier) Stats() *MemoryStats { return &h.stats }

// Top returns the n keys that are asked for most, the most asked for first.
func (h *MemoryTier) Top(n int) []HotKey { return h.top.Top(n) }

// Bytes is about how much memory the copies take.
func (h *MemoryTier) Bytes() uint64 {
	if h.copies == nil {
		return 0
	}
	return uint64(max(h.copies.bytes.Load(), 0))
}

// Load implements Source. Callers that miss the same hot entry at the same time share
// one load of it.
func (h *MemoryTier) Load(ctx context.Context, wants []Request, got []Entry) error {
	h.top.touch(wants)
	if h.copies == nil {
		h.stats.Absent.Add(uint64(len(wants)))
		ctx, cancel := h.brief(ctx)
		defer cancel()
		return h.next.next.Load(ctx, wants, got)
	}
	left := h.find(wants, got)
	if len(left) == 0 {
		return nil
	}
	ctx, cancel := h.brief(ctx)
	defer cancel()
	drops := h.drops.Load()
	if hot := h.top.areHot(wants, left); !slices.Contains(hot, true) {
		if err := loadSome(ctx, h.next.next, wants, got, left); err != nil {
			return err
		}
	} else if err := h.next.load(ctx, wants, got, left, hot); err != nil {
		return err
	}
	for _, i := range left {
		if h.drops.Load() != drops { // what was loaded may be what was dropped
			break
		}
		if !got[i].IsZero() && h.reads.add(&wants[i].Key) >= h.after {
			h.copies.put(wants[i].Key, got[i], h.now())
		}
	}
	return nil
}

// brief bounds how long is waited for what is not here.
func (h *MemoryTier) brief(ctx context.Context) (context.Context, context.CancelFunc) {
	if h.wait == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, FallbackTimeout(ctx, h.wait))
}

// FallbackTimeout is how long to wait for an answer that storage can give as well: most, and half of the time
// that the caller has left.
func FallbackTimeout(ctx context.Context, most time.Duration) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		return min(most, time.Until(end)/2)
	}
	return most
}

// find gives the entries of which there are copies that will do, and returns the places of
// the others.
func (h *MemoryTier) find(wants []Request, got []Entry) (left []int) {
	var stale uint64
	now := h.now()
	for i := range wants {
		c := h.copies.get(&wants[i].Key)
		if c != nil && now.Sub(c.since) <= hotKeep {
			if c.entry.At.Covers(wants[i].Min) {
				got[i] = c.entry
				continue
			}
			stale++
		}
		if left == nil {
			left = make([]int, 0, len(wants)-i)
		}
		left = append(left, i)
	}
	h.stats.Hits.Add(uint64(len(wants) - len(left)))
	if len(left) > 0 {
		h.stats.Absent.Add(uint64(len(left)) - stale)
		h.stats.Stale.Add(stale)
	}
	return left
}

// Invalidate forgets the copies of a vertex.
func (h *MemoryTier) Invalidate(v Vertex) {
	if h.copies != nil {
		h.drops.Add(1)
		h.copies.drop(v)
	}
}
