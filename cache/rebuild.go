package cache

import (
	"sync"
	"time"

	"github.com/cenkalti/backoff/v6"
)

const (
	// maxRebuilds is how often one entry may be loaded in any period of length rebuildPeriod.
	maxRebuilds   = 3
	rebuildPeriod = 10 * time.Second

	// These constants bound the exponential backoff for an entry that exceeds the limit.
	minRebuildBackoff = 500 * time.Millisecond
	maxRebuildBackoff = 30 * time.Second

	maxRebuildKeys = 65536
)

// RebuildLimiter limits how often each cache entry is loaded from storage. Without a limit, reloading an
// entry that the cache keeps evicting or rejecting would put more load on storage than uncached queries do.
type RebuildLimiter struct {
	mu    sync.Mutex
	byKey map[Key]*rebuildState
}

type rebuildState struct {
	times        []time.Time // recent loads, oldest first
	blockedUntil time.Time
	backoff      backoff.ExponentialBackOff
}

func (b *rebuildState) lastLoad() (at time.Time) {
	if n := len(b.times); n > 0 {
		at = b.times[n-1]
	}
	return at
}

// NewRebuildLimiter returns a RebuildLimiter that has recorded no loads.
func NewRebuildLimiter() *RebuildLimiter {
	return &RebuildLimiter{byKey: map[Key]*rebuildState{}}
}

// Allow reports whether k may be loaded now, and if so records the load.
func (r *RebuildLimiter) Allow(k Key) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	now := time.Now()
	b := r.get(k, now)
	if now.Before(b.blockedUntil) {
		return false
	}
	if now.Sub(b.blockedUntil) > maxRebuildBackoff {
		b.backoff.Reset()
	}

	if len(b.times) < maxRebuilds {
		b.times = append(b.times, now)
		return true
	}

	if now.Sub(b.times[0]) < rebuildPeriod {
		b.blockedUntil = now.Add(b.backoff.NextBackOff())
		return false
	}

	copy(b.times, b.times[1:])
	b.times[len(b.times)-1] = now
	return true
}

// Postpone blocks loads of k for the maximum backoff. It is used for entries that are not worth caching.
func (r *RebuildLimiter) Postpone(k Key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.get(k, now).blockedUntil = now.Add(maxRebuildBackoff)
}

func (r *RebuildLimiter) get(k Key, now time.Time) *rebuildState {
	b := r.byKey[k]
	if b == nil {
		if len(r.byKey) >= maxRebuildKeys {
			r.prune(now)
		}
		b = &rebuildState{backoff: backoff.ExponentialBackOff{
			InitialInterval: minRebuildBackoff,
			MaxInterval:     maxRebuildBackoff,
			Multiplier:      2,
		}}
		r.byKey[k] = b
	}
	return b
}

// prune stops tracking keys that are neither blocked nor recently loaded. If too many keys remain,
// it clears the whole map.
func (r *RebuildLimiter) prune(now time.Time) {
	for k, b := range r.byKey {
		if now.After(b.blockedUntil) && now.Sub(b.lastLoad()) > rebuildPeriod {
			delete(r.byKey, k)
		}
	}
	if len(r.byKey) > maxRebuildKeys/2 {
		clear(r.byKey)
	}
}
