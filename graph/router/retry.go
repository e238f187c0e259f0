package router

import (
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
)

// canRetry reports whether a failed request is safe to repeat and may succeed on another node.
func canRetry(err error, kind requestKind) bool {
	if kind == kindWrite {
		return graph.CanRetryWrite(err)
	}
	return graph.CanRetryRead(err)
}

// Pauses between attempts.
const (
	attemptFirst = 2 * time.Millisecond
	attemptLast  = 100 * time.Millisecond
)

// pause waits before the next attempt and reports whether there is time for one. The first attempt
// is always retried, because it may have spent all the time on a former leader.
func (r *Router) pause(ctx context.Context, begun time.Time, attempt int) bool {
	d := min(attemptFirst<<min(attempt, 10), attemptLast)
	if attempt > 0 && time.Since(begun) > r.cfg.Timeout {
		return false
	}
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// readAttemptTimeout limits a read on one node, which may be stalled or partitioned.
const readAttemptTimeout = 3 * time.Second

var errSlowRead = fmt.Errorf("%w: no response within %v", graph.ErrConnectionLost, readAttemptTimeout)

// runAttempt makes one attempt of a call.
func runAttempt(ctx context.Context, kind requestKind, call func(context.Context) error) error {
	if kind == kindWrite {
		return call(ctx)
	}
	limited, cancel := context.WithTimeoutCause(ctx, readAttemptTimeout, errSlowRead)
	defer cancel()
	err := call(limited)
	if err != nil && ctx.Err() == nil && limited.Err() != nil {
		return errSlowRead
	}
	return err
}
