package cache

import (
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
)

// RebuildLimits bound how often one entry is loaded whole.
type RebuildLimits struct {
	// Loads is how often in any Window. Default 3 in 10 s.
	Loads  int
	Window time.Duration
	// MinBackoff and Most are the pauses of an entry that was wanted more often: each is twice
	// the one before. Default 0.5 s to 30 s. Most is also the pause of an entry that was
	// not worth its memory.
	MinBackoff, MaxBackoff time.Duration
}

// DefaultRebuildLimits are those of the fields' descriptions.
func DefaultRebuildLimits() RebuildLimits {
	return RebuildLimits{Loads: 3, Window: 10 * time.Second, MinBackoff: 500 * time.Millisecond, MaxBackoff: 30 * time.Second}
}

const maxRebuildKeys = 65536 // remembered

// RebuildLimiter limits how often one entry is loaded whole from storage: an entry that
// will not stay, as its slot changes faster than it is loaded or the tier evicts
// it at once, must not cost storage more than the questions themselves would.
type RebuildLimiter struct {
	limits RebuildLimits
	now    func() time.Time

	mu    sync.Mutex
	byKey map[Key]*rebuildState
}

type rebuildState struct {
	times        []time.Time // of the last loads, oldest first
	blockedUntil time.Time   // none before
	backoff      backoff.ExponentialBackOff
}

// lastLoad is when the entry was loaded last; zero: never.
func (b *rebuildState) lastLoad() (at time.Time) {
	if n := len(b.times); n > 0 {
		at = b.times[n-1]
	}
	return at
}

// NewRebuildLimiter returns Rebuilds that remember nothing yet.
func NewRebuildLimiter(l RebuildLimits) *RebuildLimiter {
	return &RebuildLimiter{limits: l, now: time.Now, byKey: map[Key]*rebuildState{}}
}

// Allow reports whether an entry may be loaded now, and counts it if so.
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
	if now.Sub(b.times[0]) < r.limits.Window {
		b.blockedUntil = now.Add(b.backoff.NextBackOff())
		return false
	}
	copy(b.times, b.times[1:])
	b.times[len(b.times)-1] = now
	return true
}

// Postpone puts off the next load of an entry that is not worth one.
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
			InitialInterval: min(r.limits.MinBackoff, r.limits.MaxBackoff), MaxInterval: r.limits.MaxBackoff, Multiplier: 2,
		}}
		r.byKey[k] = b
	}
	return b
}

// prune lets go the keys that no longer limit anything, or, under a flood of new
// ones, all.
func (r *RebuildLimiter) prune(now time.Time) {
	for k, b := range r.byKey {
		if now.After(b.blockedUntil) && now.Sub(b.lastLoad()) > r.limits.Window {
			delete(r.byKey, k)
		}
	}
	if len(r.byKey) > maxRebuildKeys/2 {
		clear(r.byKey)
	}
}
