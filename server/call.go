package server

import (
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

// callGroup is what the calls of one method have in common if they come from one caller and begin together. A plain
// call is a group of one.
type callGroup struct {
	interceptor *interceptor
	method      string
	policy      methodPolicy
	series      *callSeries
	start       time.Time

	// authorize sets these fields.
	caller *auth.Caller // nil for a health check
	class  capacity.Class
	calls  capacity.Share
}

func (g *callGroup) open(c *interceptor, method string) {
	g.interceptor = c
	g.method = method
	g.policy = c.methods.policy(method)
	g.series = c.metrics.series(method)
	g.start = time.Now()
}

// authorize finds the caller and its share of the limit on calls.
func (g *callGroup) authorize(ctx context.Context) (err error) {
	c := g.interceptor
	if g.caller, err = c.authorize(ctx, g.method); err != nil || g.caller == nil {
		return err
	}

	g.class = g.policy.capacityClass(g.caller, g.method)
	g.calls = c.shared.calls.Share(g.caller, g.class)
	return nil
}

// unaryCall is a plain, multiplexed or JSON call in progress. Once its group is authorized, its steps are begin,
// admit, one or more attempts, and end.
type unaryCall struct {
	callGroup
	ctx     context.Context
	req     any
	weight  int64 // of req, or 0 if it is unknown; see footprint.Scale
	handle  grpc.UnaryHandler
	trace   *calltrace.Trace
	endSpan func(error) // nil unless the call has a span that nothing else ends

	counted bool // whether the call holds a unit of callGroup.calls
	bytes   reservation

	attempts int
	schema   *graph.Schema // at the start of the latest attempt
}

func (u *unaryCall) begin(ctx context.Context, req any, handle grpc.UnaryHandler) {
	u.ctx = ctx
	u.req = req
	u.handle = handle
}

func (u *unaryCall) startTrace() { u.ctx, u.trace = u.interceptor.startTrace(u.ctx, u.start) }

// serve runs all remaining steps of a call that is alone in its group.
func (u *unaryCall) serve() (resp any, err error) {
	defer func() { err = u.end(resp, err, recover()) }()

	if err := u.authorize(u.ctx); err != nil {
		return nil, err
	}
	if u.caller == nil { // Health checks are exempt from the limits.
		return u.handle(u.ctx, u.req)
	}

	if u.class == capacity.Write && u.ctx.Value(callerKey{}) == nil { // JSON calls do not pass checkHeaders.
		u.ctx = context.WithValue(u.ctx, callerKey{}, u.caller)
	}
	if err := u.admit(); err != nil {
		return nil, err
	}
	return u.invoke()
}

// admit applies the limits.
func (u *unaryCall) admit() error {
	if err := u.calls.Acquire(1); err != nil {
		return err
	}
	u.counted = true

	if u.weight == 0 {
		u.weight = requestSize(u.req)
	}
	if u.weight > smallRequestBytes {
		if err := u.bytes.growTo(u.interceptor.shared.requestBytes.Share(u.caller, u.class), u.weight); err != nil {
			return err
		}
	}

	if u.policy.audited {
		u.ctx = api.WithCaller(u.ctx, u.caller.String())
	}
	if u.caller.HasRateLimit() && u.ctx.Value(consolePageKey{}) != nil {
		return u.caller.CheckActive()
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
		if err := u.beginAttempt(u.interceptor.schema()); err != nil {
			return nil, err
		}

		ctx := u.ctx
		if u.caller.HasTypeRestriction() {
			ctx = graph.WithSchemaVersion(ctx, u.schema.Version)
		}

		resp, err := u.handle(ctx, u.req)
		if !u.mustRepeat(err) {
			return resp, err
		}
	}
	return nil, graph.ErrSchemaChanged
}

// beginAttempt checks the edge types of the request. If the caller is restricted, the handler must use the same schema.
func (u *unaryCall) beginAttempt(schema *graph.Schema) error {
	u.attempts++
	u.schema = schema
	if !u.caller.HasTypeRestriction() {
		return nil
	}
	return checkEdgeTypes(u.caller, schema, u.req)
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
	if u.counted {
		u.calls.Release(1)
	}

	if err != nil && u.policy.role == auth.Write {
		c.paceRejection(u.ctx, err, u.req, requestSize(u.req))
	}
	if err = c.panicToError(u.method, panicked, err); err != nil {
		err = c.status(u.ctx, u.method, err)
	}

	elapsed := time.Since(u.start)
	u.series.observe(status.Code(err), elapsed)
	c.metrics.observeBatch(resp)
	c.noteCall(u.policy, elapsed)
	if c.isSlow(elapsed) && isLianaMethod(u.method) {
		from := peerAddr(u.ctx)
		c.logSlow(u.method, u.caller, func() string { return from }, elapsed, u.trace,
			"code", status.Code(err).String())
	}

	if u.caller == nil || u.policy.isAudited() {
		c.auditCall(u.ctx, u.method, u.caller, u.req, resp, u.start, err)
	}
	if u.endSpan != nil {
		u.endSpan(err)
	}
	return err
}
