package cache

import (
	"hash/maphash"
	"sync"
	"time"
)

const (
	// maxRebuilds is how often one entry may be loaded in any period of length rebuildPeriod.
	maxRebuilds   = 3
	rebuildPeriod = 10 * time.Second

	// These constants bound the exponential backoff for an entry that exceeds the limit.
	minRebuildBackoff = 500 * time.Millisecond
	maxRebuildBackoff = 30 * time.Second

	// maxRebuildKeys keeps the limiter near 3 MiB, which the memory budget does not count.
	maxRebuildKeys = 50_000
)

// RebuildLimiter limits how often each cache entry is loaded from storage. Without a limit, reloading an
// entry that the cache keeps evicting or rejecting would put more load on storage than uncached queries do.
type RebuildLimiter struct {
	seed maphash.Seed
	// epoch is the origin of the times in a rebuildState. It lies one rebuildPeriod before the limiter's creation,
	// so that the zero rebuildState allows a load at once.
	epoch time.Time

	mu sync.Mutex
	// These maps hold the states by the hash of their key. When recent is full, it replaces older. The limiter thus
	// forgets only the keys that nobody has asked for in a while.
	recent, older map[uint64]rebuildState
}

// rebuildState is the history of one key. Its times are offsets from RebuildLimiter.epoch, because a time.Time is
// larger and has a pointer that the garbage collector must scan.
type rebuildState struct {
	loads        [maxRebuilds]time.Duration // the last loads, oldest first
	blockedUntil time.Duration
	backoff      time.Duration // the last backoff interval
}

// allow reports whether the key may be loaded now, and if so records the load. A load that would exceed the limit
// blocks the key for the next backoff interval.
func (s *rebuildState) allow(now time.Duration) bool {
	if now < s.blockedUntil {
		return false
	}
	if now-s.blockedUntil > maxRebuildBackoff {
		s.backoff = 0
	}

	if now-s.loads[0] < rebuildPeriod {
		s.backoff = min(max(2*s.backoff, minRebuildBackoff), maxRebuildBackoff)
		s.blockedUntil = now + s.backoff
		return false
	}

	copy(s.loads[:], s.loads[1:])
	s.loads[maxRebuilds-1] = now
	return true
}

// NewRebuildLimiter returns a RebuildLimiter that has recorded no loads.
func NewRebuildLimiter() *RebuildLimiter {
	return &RebuildLimiter{
		seed:   maphash.MakeSeed(),
		epoch:  time.Now().Add(-rebuildPeriod),
		recent: map[uint64]rebuildState{},
		older:  map[uint64]rebuildState{},
	}
}

// Allow reports whether k may be loaded now, and if so records the load.
func (r *RebuildLimiter) Allow(k Key) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	hash, s := r.get(k)
	allowed := s.allow(time.Since(r.epoch))
	r.put(hash, s)
	return allowed
}

// Postpone blocks loads of k for the maximum backoff. It is used for entries that are not worth caching.
func (r *RebuildLimiter) Postpone(k Key) {
	r.mu.Lock()
	defer r.mu.Unlock()

	hash, s := r.get(k)
	s.blockedUntil = time.Since(r.epoch) + maxRebuildBackoff
	r.put(hash, s)
}

func (r *RebuildLimiter) get(k Key) (hash uint64, s rebuildState) {
	hash = maphash.Comparable(r.seed, k)
	if s, found := r.recent[hash]; found {
		return hash, s
	}
	return hash, r.older[hash]
}

func (r *RebuildLimiter) put(hash uint64, s rebuildState) {
	r.recent[hash] = s
	if len(r.recent) >= maxRebuildKeys/2 {
		clear(r.older)
		r.recent, r.older = r.older, r.recent
	}
}
