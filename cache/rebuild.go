package cache

import (
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
)

// RebuildLimits limits how often an entry is loaded from storage.
type RebuildLimits struct {
	// Loads is the maximum number of times that one entry may be loaded in any period of length Period.
	Loads  int
	Period time.Duration
	// MinBackoff and MaxBackoff bound the exponential backoff for an entry that exceeds the limit.
	MinBackoff, MaxBackoff time.Duration
}

// DefaultRebuildLimits allows 3 loads per 10 s, with a backoff of 0.5 s to 30 s.
func DefaultRebuildLimits() RebuildLimits {
	return RebuildLimits{
		Loads:      3,
		Period:     10 * time.Second,
		MinBackoff: 500 * time.Millisecond,
		MaxBackoff: 30 * time.Second,
	}
}

const maxRebuildKeys = 65536

// RebuildLimiter limits how often each cache entry is loaded from storage. Without a limit, reloading an
// entry that the cache keeps evicting or rejecting would put more load on storage than uncached queries do.
type RebuildLimiter struct {
	limits RebuildLimits
	now    func() time.Time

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

// NewRebuildLimiter returns a RebuildLimiter with the given limits.
func NewRebuildLimiter(l RebuildLimits) *RebuildLimiter {
	return &RebuildLimiter{limits: l, now: time.Now, byKey: map[Key]*rebuildState{}}
}

// Allow reports whether k may be loaded now, and if so records the load.
func (r *RebuildLimiter) Allow(k Key) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	now := r.now()
	b := r.get(k, now)
	if now.Before(b.blockedUntil) {
		return false
	}
	if now.Sub(b.blockedUntil) > r.limits.MaxBackoff {
		b.backoff.Reset()
	}

	if len(b.times) < r.limits.Loads {
		b.times = append(b.times, now)
		return true
	}

	if now.Sub(b.times[0]) < r.limits.Period {
		b.blockedUntil = now.Add(b.backoff.NextBackOff())
		return false
	}

	copy(b.times, b.times[1:])
	b.times[len(b.times)-1] = now
	return true
}

// Postpone blocks loads of k for MaxBackoff. It is used for entries that are not worth caching.
func (r *RebuildLimiter) Postpone(k Key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	r.get(k, now).blockedUntil = now.Add(r.limits.MaxBackoff)
}

func (r *RebuildLimiter) get(k Key, now time.Time) *rebuildState {
	b := r.byKey[k]
	if b == nil {
		if len(r.byKey) >= maxRebuildKeys {
			r.prune(now)
		}
		b = &rebuildState{backoff: backoff.ExponentialBackOff{
			InitialInterval: min(r.limits.MinBackoff, r.limits.MaxBackoff),
			MaxInterval:     r.limits.MaxBackoff,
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
		if now.After(b.blockedUntil) && now.Sub(b.lastLoad()) > r.limits.Period {
			delete(r.byKey, k)
		}
	}
	if len(r.byKey) > maxRebuildKeys/2 {
		clear(r.byKey)
	}
}
