package server

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/api"
	"github.com/lianadb/liana/server/internal/capacity"
)

// unaryCall is a plain, multiplexed or JSON call in progress. Its steps are begin, admit, one or more attempts,
// and end. The method serve runs all that follow begin, and a batchedCall runs them in separate parts.
type unaryCall struct {
	interceptor *interceptor
	ctx         context.Context
	method      string
	policy      methodPolicy
	req         any
	size        int64 // of req, in bytes
	weight      int64 // of req, or 0 if it is unknown; see footprint.Scale
	handle      grpc.UnaryHandler
	start       time.Time
	trace       *calltrace.Trace
	endSpan     func(error) // nil unless the call has a span that nothing else ends

	caller *auth.Caller   // nil for a health check
	calls  capacity.Share // zero unless the call holds it
	bytes  reservation

	attempts int
	schema   *graph.Schema // at the start of the latest attempt
}

func (u *unaryCall) begin(ctx context.Context, c *interceptor, method string, req any, handle grpc.UnaryHandler) {
	u.interceptor = c
	u.method = method
	u.policy = c.methods.policy(method)
	u.req = req
	u.size = requestSize(req)
	u.handle = handle
	u.start = time.Now()
	u.ctx, u.trace = c.startTrace(ctx, u.start)
}

// serve runs all remaining steps.
func (u *unaryCall) serve() (resp any, err error) {
	defer func() { err = u.end(resp, err, recover()) }()

	if err := u.admit(); err != nil {
		return nil, err
	}
	if u.caller == nil {
		return u.handle(u.ctx, u.req)
	}
	return u.invoke()
}

// admit authorizes the caller and applies the limits.
func (u *unaryCall) admit() (err error) {
	c := u.interceptor
	u.caller, err = c.authorize(u.ctx, u.method)
	if err != nil {
		return err
	}
	if u.caller == nil { // Health checks are exempt from the limits.
		return nil
	}

	class := u.policy.capacityClass(u.caller, u.method)
	calls := c.shared.calls.Share(u.caller, class)
	if err := calls.Acquire(1); err != nil {
		return err
	}
	u.calls = calls

	if weight := cmp.Or(u.weight, u.size); weight > smallRequestBytes {
		if err := u.bytes.growTo(c.shared.requestBytes.Share(u.caller, class), weight); err != nil {
			return err
		}
	}

	if class == capacity.Write && u.ctx.Value(callerKey{}) == nil { // JSON calls do not pass checkHeaders.
		u.ctx = context.WithValue(u.ctx, callerKey{}, u.caller)
	}
	if u.policy.audited {
		u.ctx = api.WithCaller(u.ctx, u.caller.String())
	}
	return admitRequest(u.caller, u.req)
}

// maxSchemaAttempts limits how often a request is handled while the schema keeps changing.
const maxSchemaAttempts = 3

// invoke handles the request. The names in it may turn out to have changed their meaning, either during the
// call or before it, if this node had missed a schema change. In both cases the node has the new schema when
// the handler returns, and invoke starts over.
func (u *unaryCall) invoke() (any, error) {
	for u.attempts < maxSchemaAttempts {
		ctx, err := u.beginAttempt()
		if err != nil {
			return nil, err
		}

		resp, err := u.handle(ctx, u.req)
		if !u.mustRepeat(err) {
			return resp, err
		}
	}
	return nil, graph.ErrSchemaChanged
}

// beginAttempt checks the edge types of the request, and returns the context for its handler.
func (u *unaryCall) beginAttempt() (context.Context, error) {
	u.attempts++
	u.schema = u.interceptor.schema()
	if !u.caller.HasTypeRestriction() {
		return u.ctx, nil
	}

	if err := checkEdgeTypes(u.caller, u.schema, u.req); err != nil {
		return nil, err
	}
	return graph.WithSchemaVersion(u.ctx, u.schema.Version), nil
}

// mustRepeat reports whether the attempt that has ended with err used an outdated schema and may be repeated.
func (u *unaryCall) mustRepeat(err error) bool {
	if errors.Is(err, graph.ErrSchemaChanged) && !graph.IsOutcomeUnknown(err) {
		return true
	}
	if u.interceptor.schema().CheckVersion(u.schema.Version) == nil {
		return false
	}

	// A read can always be repeated. Any other call can be repeated only if it had no effect.
	return u.policy.role == auth.Read || errors.Is(err, graph.ErrInvalid)
}

// end releases what the call holds, records it and returns its status. panicked is the result of recover.
func (u *unaryCall) end(resp any, err error, panicked any) error {
	c := u.interceptor
	u.bytes.release()
	if u.calls != (capacity.Share{}) {
		u.calls.Release(1)
	}

	if err != nil && u.policy.role == auth.Write {
		c.paceRejection(u.ctx, err, u.req, u.size)
	}
	if err = c.panicToError(u.method, panicked, err); err != nil {
		err = c.status(u.ctx, u.method, err)
	}

	elapsed := time.Since(u.start)
	c.metrics.observe(u.method, status.Code(err), elapsed)
	c.metrics.observeBatch(resp)
	if c.isSlow(elapsed) && isLianaMethod(u.method) {
		from := peerAddr(u.ctx)
		c.logSlow(u.method, u.caller, func() string { return from }, elapsed, u.trace,
			"code", status.Code(err).String())
	}

	c.auditCall(u.ctx, u.method, u.caller, u.req, resp, u.start, err)
	if u.endSpan != nil {
		u.endSpan(err)
	}
	return err
}
