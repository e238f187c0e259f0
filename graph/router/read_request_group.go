package router

import (
	"context"
	"sync"
	"time"
)

// A requestGroup owns the requests that one attempt sends to other nodes, and their goroutines.
type requestGroup[R any] struct {
	requests []*readRequest[R]
	done     chan *readRequest[R] // has room for all requests, so that a sender never blocks

	cancel  context.CancelFunc // cancels the requests; nil if there are none
	senders sync.WaitGroup     // their goroutines
}

func (g *requestGroup[R]) add(req *readRequest[R]) {
	g.requests = append(g.requests, req)
}

// open makes room for the responses to the requests added so far and to their hedges. It must be
// called before a request is sent. It returns the context for the requests, which close cancels.
func (g *requestGroup[R]) open(ctx context.Context) context.Context {
	capacity := 0
	for _, req := range g.requests {
		capacity += 1 + len(req.shards) // The hedge for each shard may go to a different node.
	}

	// An attempt that stays on the caller's goroutine saves the channel and the context.
	if capacity > 0 {
		g.done = make(chan *readRequest[R], capacity)
		ctx, g.cancel = context.WithCancel(ctx)
	}
	return ctx
}

// full reports whether done lacks room for the response to another request.
func (g *requestGroup[R]) full() bool { return len(g.requests) == cap(g.done) }

// hedgeDelay returns how long to wait before hedging. A call is not late before its slowest node is.
func (g *requestGroup[R]) hedgeDelay() time.Duration {
	var delay time.Duration
	for _, req := range g.requests {
		delay = max(delay, req.latency.hedgeDelay())
	}
	return delay
}

// close abandons the requests in flight. It waits for them, because they refer to the caller's items and token.
func (g *requestGroup[R]) close() {
	if g.cancel != nil {
		g.cancel()
	}
	g.senders.Wait()

	// The attempt never received these responses, so nothing else ends their trace steps.
	for _, req := range g.requests {
		if req.inFlight {
			req.step.End()
		}
	}
}
