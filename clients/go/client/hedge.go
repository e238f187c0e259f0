package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
)

// A hedge is a second request for a slow read, sent to another node. See Dean and Barroso, "The Tail at Scale".
const (
	// A read is slow after hedgeFactor times the average latency of its method, but not before minHedgeDelay.
	hedgeFactor   = 3
	minHedgeDelay = 20 * time.Millisecond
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

// invokeHedged sends a read to c.node, and also to another node if it is slow. The first request decides the
// result, unless the hedge succeeds before it ends. Neither request uses req after invokeHedged returns.
func (c *call) invokeHedged(ctx context.Context, start time.Time, req, reply any) (sent bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var hedge struct {
		done  sync.WaitGroup
		reply proto.Message
	}
	hedge.done.Add(1)

	out := reply.(proto.Message)
	replyType := out.ProtoReflect().Type()
	timer := time.AfterFunc(c.latency.hedgeDelay(), func() {
		defer hedge.done.Done()
		response := replyType.New().Interface()
		if c.hedge(ctx, req, response) {
			hedge.reply = response
			cancel()
		}
	})

	sent, err = c.invoke(ctx, c.node, req, reply)
	if !timer.Stop() {
		cancel()
		hedge.done.Wait()
	}

	if err != nil {
		if hedge.reply == nil {
			return sent, err
		}
		c.conn.ready.nodes.avoid(c.node, time.Now())
		proto.Reset(out)
		proto.Merge(out, hedge.reply)
	}

	c.latency.observe(time.Since(start))
	c.conn.hedges.earn()
	return true, nil
}

// hedge sends a read to a node other than c.node if the budget allows it, and reports whether it succeeded.
func (c *call) hedge(ctx context.Context, req, reply any) bool {
	other := c.conn.ready.nodes.pickHedge(listOwner(req), c.node, &c.conn.hedges, time.Now())
	if other == nil {
		return false
	}
	_, err := c.invoke(ctx, other, req, reply)
	return err == nil
}
