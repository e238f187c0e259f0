package client

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
)

const (
	defaultMaxWaitingCalls = 1000
	stallAfterTicks        = 8
)

// gate lets calls wait together while the cluster is down.
//
// The client is stalled if no node is connected, or if calls have been pending for a second and none got a
// conclusive answer. Retries then wait at the gate. One call per tick passes as a scout, and any conclusive answer
// opens the gate for all. A new call waits only if no node is connected, because its shard may be available.
type gate struct {
	pending     atomic.Int64 // calls that have started and not returned
	answered    atomic.Bool  // a call got a conclusive answer since the last tick
	lastFailure atomic.Pointer[string]
	// exemption lets one call per second exceed the limit, so that the calls of a dead shard cannot lock out
	// all others.
	exemption atomic.Bool
	// These fields change only under mu.
	stalled, disconnected atomic.Bool

	mu         sync.Mutex
	quietTicks int
	needsScout bool
	waiters    map[chan struct{}]struct{}
}

// record notes the result of an attempt, which is nil for a success.
func (g *gate) record(e *Error) {
	if !e.conclusive() {
		if e.temporary() {
			message := e.Message
			g.lastFailure.Store(&message)
		}
		return
	}
	if !g.answered.Load() {
		g.answered.Store(true)
	}
	if g.stalled.Load() {
		g.open()
	}
}

// open ends a stall.
func (g *gate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.openLocked()
}

func (g *gate) openLocked() {
	g.stalled.Store(false)
	g.disconnected.Store(false)
	for waiter := range g.waiters { // any order: the calls are independent
		close(waiter)
	}
	g.waiters = nil
}

// tick decides whether the client is stalled, and if so sends a scout.
func (g *gate) tick(disconnected bool) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.quietTicks++
	if g.answered.Swap(false) || g.pending.Load() == 0 {
		g.quietTicks = 0
	}
	if !disconnected && g.quietTicks < stallAfterTicks {
		g.openLocked()
		return
	}

	g.stalled.Store(true)
	g.disconnected.Store(disconnected)
	if !disconnected && g.quietTicks%stallAfterTicks == 0 {
		g.exemption.Store(true)
	}

	g.needsScout = len(g.waiters) == 0
	// The oldest call would be a poor scout, because it is about to reach its deadline.
	for waiter := range g.waiters { // any order: a random scout gives each shard a chance
		close(waiter)
		delete(g.waiters, waiter)
		break
	}
}

// join returns a channel that is closed when the caller may pass, or nil if it may pass now.
func (g *gate) join() chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.stalled.Load() || g.needsScout {
		g.needsScout = false
		return nil
	}
	if g.waiters == nil {
		g.waiters = map[chan struct{}]struct{}{}
	}
	waiter := make(chan struct{})
	g.waiters[waiter] = struct{}{}
	return waiter
}

// wait reports whether the caller may make an attempt. It returns false when ctx ends, or at the time until.
func (g *gate) wait(ctx context.Context, until time.Time) bool {
	waiter := g.join()
	if waiter == nil {
		return true
	}

	var expired <-chan time.Time
	if deadline, ok := ctx.Deadline(); !ok || until.Before(deadline) {
		timer := time.NewTimer(time.Until(until))
		defer timer.Stop()
		expired = timer.C
	}

	select {
	case <-waiter:
		return ctx.Err() == nil
	case <-ctx.Done():
	case <-expired:
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.waiters, waiter)
	return false
}

// unsentError returns the error of a call that never passed the gate.
func (g *gate) unsentError(message string) *Error {
	if last := g.lastFailure.Load(); last != nil {
		message += "; last error: " + *last
	}
	return &Error{Code: codes.Unavailable, Message: message}
}

// enter counts a new call as pending, and waits while no node is connected. Unless it fails, the caller must
// call leave.
func (c *call) enter(ctx context.Context) error {
	g := &c.conn.gate
	limit := c.conn.cfg.MaxWaitingCalls
	if g.pending.Add(1) > int64(limit) && g.stalled.Load() && !g.exemption.Swap(false) {
		c.leave()
		e := g.unsentError(fmt.Sprintf("the call was not sent, because %d calls are already waiting for the cluster "+
			"(Config.MaxWaitingCalls)", limit))
		e.Reason = "TOO_MANY_WAITING_CALLS"
		e.Metadata = map[string]string{"limit": strconv.Itoa(limit)}
		return e
	}
	if g.disconnected.Load() && c.retriesEnabled() && !g.wait(ctx, c.retryUntil(ctx)) {
		c.leave()
		e := g.unsentError("no node is reachable")
		e.cause = ctx.Err()
		return e
	}
	return nil
}

func (c *call) leave() { c.conn.gate.pending.Add(-1) }
