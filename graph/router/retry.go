package router

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v6"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/proto/lazyctx"
)

// canRetry reports whether a failed request is safe to repeat and may succeed on another node.
func canRetry(err error, kind requestKind) bool {
	if kind == kindWrite {
		return graph.CanRetryWrite(err)
	}
	return graph.CanRetryRead(err)
}

// retrier tracks the backoff and deadline for the retries of one request. It is used by value so
// that the first attempt allocates nothing.
type retrier struct {
	attempt  int
	cutOff   int // the attempts of a read that have failed while Router.isCutOff was true
	deadline time.Time
	delay    backoff.ExponentialBackOff
}

func newRetrier(timeout time.Duration) retrier {
	return retrier{
		deadline: time.Now().Add(timeout),
		delay: backoff.ExponentialBackOff{
			InitialInterval:     2 * time.Millisecond,
			MaxInterval:         80 * time.Millisecond,
			Multiplier:          2,
			RandomizationFactor: 0.25,
		},
	}
}

// next sleeps before a retry and reports whether the retry should be made. The first retry does not sleep,
// because it usually follows a referral to the leader. It is allowed even after r.deadline, because the
// first attempt may have used up the time waiting for a former leader.
func (r *retrier) next(ctx context.Context) bool {
	r.attempt++
	if r.attempt == 1 {
		return ctx.Err() == nil
	}
	return !time.Now().After(r.deadline) && wait.Sleep(ctx, r.delay.NextBackOff()) == nil
}

// awaitRetry is the router's rule for giving up. It waits for the next attempt of a request that has failed, and
// reports whether to make it. If not, err is the error of the request. outage is the result of outageOf for the shards
// that the request still needs.
func (r *Router) awaitRetry(
	ctx context.Context, retries *retrier, kind requestKind, failure, outage error,
) (retry bool, err error) {
	isRead := kind != kindWrite

	// Backoff gives an election time to finish, which is pointless if none of the shards can hold one. A read still
	// tries the remaining copies, but without a pause.
	if outage != nil {
		retries.attempt++
		return isRead && retries.attempt < downAttempts, outage
	}

	// A read does not wait for the voters in another region, because a region returns too slowly.
	if isRead && r.isCutOff() {
		retries.cutOff++
		if !errors.Is(failure, graph.ErrNotFresh) {
			failure = graph.ErrPrimaryUnreachable
		}
	}
	return retries.cutOff < cutOffAttempts && retries.next(ctx), failure
}

// readAttemptTimeout limits a read on one node, which may be stalled or partitioned.
const readAttemptTimeout = 3 * time.Second

var errSlowRead = fmt.Errorf("%w: no response within %v", graph.ErrConnectionLost, readAttemptTimeout)

// runAttempt makes one attempt. It applies readAttemptTimeout to reads.
func runAttempt(ctx context.Context, kind requestKind, call func(context.Context) error) error {
	if kind == kindWrite {
		return call(ctx)
	}
	limited := &lazyctx.Context{Parent: ctx, Timeout: readAttemptTimeout}
	defer limited.Cancel()
	err := call(limited)
	if err != nil && ctx.Err() == nil && limited.Err() != nil {
		return errSlowRead
	}
	return err
}
