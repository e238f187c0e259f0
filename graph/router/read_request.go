package router

import (
	"context"
	"time"

	"github.com/lianadb/liana/graph/calltrace"
)

// readRequest is the part of a read call that goes to one node. Its sender owns token, err and results
// until it has passed the request to requestGroup.done.
type readRequest[R any] struct {
	nodeBatch
	results []R

	remote   *remoteNode     // nil if the caller's goroutine executes the request
	hedgeOf  *readRequest[R] // the slow request that this one duplicates, or nil
	latency  *meanLatency    // of requests like this one on its node
	inFlight bool
	sent     time.Time
	step     calltrace.Step
}

// begin records that req is being sent to another node. It returns the context of the request's span.
func (req *readRequest[R]) begin(ctx context.Context, r *Router) context.Context {
	req.inFlight = true
	req.sent = time.Now()
	ctx, req.step = r.startSpan(ctx, req.node)
	return ctx
}

// end records that the response to req has been received.
func (req *readRequest[R]) end() {
	req.inFlight = false
	req.step.End()
}
