package background

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph/internal/wait"
)

// Background marks a context as that of work which nobody waits for: what reads whole shards
// with it rests as long as it has worked, so that it takes half a processor at most.
func Background(ctx context.Context) context.Context {
	r := &throttle{}
	r.since.Store(time.Now().UnixNano())
	return context.WithValue(ctx, throttleKey{}, r)
}

// IsBackground reports whether a context was marked.
func IsBackground(ctx context.Context) bool { return ctx.Value(throttleKey{}) != nil }

type throttleKey struct{}

// throttle knows since when work goes on.
type throttle struct{ since atomic.Int64 }

// timeSlice is how long work in the background goes on without a rest: calls beside it wait
// no longer than that.
const timeSlice = 2 * time.Millisecond

// Yield is called now and then by what reads much. It returns the error of a context that has
// ended.
func Yield(ctx context.Context) error {
	r, ok := ctx.Value(throttleKey{}).(*throttle)
	if !ok {
		return ctx.Err()
	}
	worked := time.Duration(time.Now().UnixNano() - r.since.Load())
	if worked < timeSlice {
		return ctx.Err()
	}
	err := wait.Sleep(ctx, worked)
	r.since.Store(time.Now().UnixNano())
	return err
}
