package replica

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv/wait"
)

// MaxPause limits how long one backup can hold the write barrier.
const MaxPause = 2 * time.Second

// A Barrier pauses client writes and cross-shard updates while a backup takes its snapshot. Several
// backups may hold it at the same time. The zero value is ready to use.
type Barrier struct {
	mu        sync.Mutex
	deadlines map[uint64]time.Time      // by backup ID
	latest    atomic.Pointer[time.Time] // latest of the deadlines, or nil
	changed   wait.Notifier
}

// Hold pauses writes on behalf of a backup for d, or for MaxPause if that is shorter. If d is zero,
// Hold ends that backup's pause.
func (b *Barrier) Hold(backupID uint64, d time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()

	now := time.Now()
	maps.DeleteFunc(b.deadlines, func(id uint64, deadline time.Time) bool {
		return id == backupID || deadline.Before(now)
	})
	if d > 0 {
		if b.deadlines == nil {
			b.deadlines = map[uint64]time.Time{}
		}
		b.deadlines[backupID] = now.Add(min(d, MaxPause))
	}

	var latest *time.Time
	for _, deadline := range b.deadlines { // any order: finds the maximum
		if latest == nil || deadline.After(*latest) {
			latest = &deadline
		}
	}
	b.latest.Store(latest)
	b.changed.Notify()
}

// HeldBy reports whether the given backup holds the barrier.
func (b *Barrier) HeldBy(backupID uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Now().Before(b.deadlines[backupID])
}

func (b *Barrier) remaining() time.Duration {
	if deadline := b.latest.Load(); deadline != nil {
		return time.Until(*deadline)
	}
	return 0
}

// Wait blocks while any backup holds the barrier.
func (b *Barrier) Wait(ctx context.Context) error {
	for b.remaining() > 0 {
		changed := b.changed.Changed()
		select {
		case <-changed:
		case <-time.After(b.remaining()): // This fires at once if the barrier was just released.
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
