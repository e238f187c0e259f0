package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/proto/callmux"
)

// A hedge is a second request for a slow read, sent to another node. See Dean and Barroso, "The Tail at Scale".
const (
	// A read is slow after hedgeFactor times the average latency of its method, but not before minHedgeDelay.
	hedgeFactor   = 3
	minHedgeDelay = callmux.SlowAfter
	// The moving average starts at initialLatency and covers about latencySamples reads.
	initialLatency = 30 * time.Millisecond
	latencySamples = 32
	// It takes readsPerHedge successful reads to earn a hedge, and at most maxHedgeBurst can be saved.
	readsPerHedge = 20
	maxHedgeBurst = 2 * streakCalls
)

// latencyAverage is the moving average of one method's latency. It is safe for concurrent use.
type latencyAverage struct{ nanos atomic.Int64 }

func newLatencyAverage() *latencyAverage {
	a := &latencyAverage{}
	a.nanos.Store(int64(initialLatency))
	return a
}

func (a *latencyAverage) hedgeDelay() time.Duration {
	return max(hedgeFactor*time.Duration(a.nanos.Load()), minHedgeDelay)
}

// observe adds a sample. It caps the sample, so that one stall does not delay the hedges of the next.
// One of two concurrent samples may be lost.
func (a *latencyAverage) observe(latency time.Duration) {
	sample := int64(min(latency, a.hedgeDelay()))
	average := a.nanos.Load()
	a.nanos.Store(average + (sample-average)/latencySamples)
}

// hedgeBudget is a token bucket that keeps hedges from feeding an overload. The zero value is full.
type hedgeBudget struct {
	mu   sync.Mutex
	debt int // the number of successful reads that would fill the bucket
}

func (b *hedgeBudget) earn() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.debt = max(b.debt-1, 0)
}

// spend reports whether a hedge may be sent, and if so counts it.
func (b *hedgeBudget) spend() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.debt+readsPerHedge > maxHedgeBurst*readsPerHedge {
		return false
	}
	b.debt += readsPerHedge
	return true
}

// canHedge reports whether two requests of this call may run at once. Call options rule that out, because
// both requests would write to the target of an option such as grpc.Header.
func (c *call) canHedge() bool {
	return c.latency != nil && !c.conn.cfg.DisableRetries && !c.hasOptions()
}

// finishHedged is like finish, but also sends the read to another node once it is slow. The first request decides the
// result, unless the hedge succeeds before it ends. The hedge has ended when finishHedged returns.
func (u *unaryCall) finishHedged(ctx context.Context, start time.Time) callmux.Result {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var hedge struct {
		done      sync.WaitGroup
		result    callmux.Result
		succeeded bool
	}
	hedge.done.Add(1)

	timer := time.AfterFunc(u.latency.hedgeDelay()-time.Since(start), func() {
		defer hedge.done.Done()
		if hedge.result, hedge.succeeded = u.hedge(ctx); hedge.succeeded {
			cancel()
		}
	})

	r := u.finish(ctx, u.node, &u.encoded)
	if !timer.Stop() {
		cancel()
		hedge.done.Wait()
	}

	if r.Err != nil && hedge.succeeded {
		u.conn.ready.nodes.avoid(u.node, time.Now())
		return hedge.result
	}
	return r
}

// hedge sends a read to a node other than u.node if the budget allows it.
func (u *unaryCall) hedge(ctx context.Context) (_ callmux.Result, succeeded bool) {
	other := u.conn.ready.nodes.pickHedge(listOwner(u.req), u.node, &u.conn.hedges, time.Now())
	if other == nil {
		return callmux.Result{}, false
	}

	encoded := &callmux.Call{Method: u.name, Request: u.encoded.Request, Traceparent: u.traceparent}
	u.startOnStream(ctx, other, encoded)
	r := u.finish(ctx, other, encoded)
	return r, r.Err == nil
}
