package router

import (
	"context"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
)

// readRequest is the part of a read call that goes to one node. Its sender owns token, err, results and
// versions until it has passed the request to done.
type readRequest[R any] struct {
	nodeBatch
	results  []R
	versions []graph.ReadVersion // only of a merged request
	done     chan *readRequest[R]

	remote   *remoteNode     // nil for this node
	hedgeOf  *readRequest[R] // the slow request that this one duplicates, or nil
	merged   bool
	inFlight bool
	sent     time.Time
	step     calltrace.Step
}

// begin records that req is being sent to another node. It returns the context of the request's span.
func (req *readRequest[R]) begin(ctx context.Context, r *Router, merged bool) context.Context {
	req.merged = merged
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

// latency returns the mean latency of requests like req on its node.
func (req *readRequest[R]) latency() *meanLatency {
	if req.merged {
		return &req.remote.mergedLatency
	}
	return &req.remote.singleLatency
}
