package wait

import (
	"context"
	"sync/atomic"
	"time"
)

// Background returns a low-priority context. With that context, Yield sleeps for as long as the
// caller has worked since the last sleep, so the caller uses at most half a core.
func Background(ctx context.Context) context.Context {
	r := &throttle{start: time.Now()}
	return context.WithValue(ctx, throttleKey{}, r)
}

// IsBackground reports whether ctx derives from Background.
func IsBackground(ctx context.Context) bool { return ctx.Value(throttleKey{}) != nil }

type throttleKey struct{}

// throttle holds the end of the last sleep on the monotonic clock.
type throttle struct {
	start time.Time
	since atomic.Int64 // nanoseconds after start
}

// timeSlice is how long background work runs before it sleeps.
const timeSlice = 2 * time.Millisecond

// Yield sleeps if ctx is a background context whose time slice is used up. It returns ctx's error.
// Long scans must call it regularly.
func Yield(ctx context.Context) error {
	r, ok := ctx.Value(throttleKey{}).(*throttle)
	if !ok {
		return ctx.Err()
	}
	worked := time.Since(r.start) - time.Duration(r.since.Load())
	if worked < timeSlice {
		return ctx.Err()
	}
	err := Sleep(ctx, worked)
	r.since.Store(int64(time.Since(r.start)))
	return err
}
