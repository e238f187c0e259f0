package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/kv/background"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/footprint"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// interceptor wraps every gRPC and JSON call. It authorizes the caller, enforces limits, sets a
// deadline, recovers from panics, converts errors to statuses, and records metrics and logs. The
// order of these steps matters, so they are in one function instead of an interceptor chain.
type interceptor struct {
	limits        Limits
	slowThreshold time.Duration
	tracer        calltrace.Tracer // nil if tracing is disabled
	log           *slog.Logger
	metrics       *callMetrics
	callers       *background.Callers
	authenticator *auth.Authenticator
	methods       methodTable
	audit         *auditLog
	// serving is set once the storage backend is available. Until then, API calls are rejected.
	serving       atomic.Bool
	backendSchema func() *graph.Schema // set before serving

	empty            atomic.Pointer[EmptyNode] // nil unless the node waits for a cluster
	newAuthenticator func() (*auth.Authenticator, error)

	shared sharedLimits
	scale  footprint.Scale

	// stopping is canceled when shutdown starts. The cancellation ends open streams, but unary
	// calls keep running.
	stopping context.Context
	stop     context.CancelFunc
	// streamIO tracks the goroutines that call SendMsg and RecvMsg, which gRPC cannot interrupt.
	// They exit when their stream closes, shortly after its handler returns.
	streamIO sync.WaitGroup

	rejections      admission.Pacer
	earlyRejections earlyRejections
}

func newInterceptor(cfg Config, log *slog.Logger, m *callMetrics) (*interceptor, error) {
	methods, err := loadMethodTable(protoregistry.GlobalFiles)
	if err != nil {
		return nil, err
	}
	authenticator, err := cfg.newAuthenticator()
	if err != nil {
		return nil, err
	}
	audit, err := openAuditLog(cfg.AuditFile, log)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(context.Background())
	return &interceptor{
		limits:        cfg.Limits,
		slowThreshold: cfg.SlowCallThreshold,
		log:           log,
		metrics:       m,
		callers:       background.NewCallers(),
		stopping:      ctx,
		stop:          cancel,
		authenticator: authenticator,
		methods:       methods,
		audit:         audit,
		shared:        newSharedLimits(cfg.Limits),
		scale:         cfg.Limits.scale(),

		newAuthenticator: cfg.newAuthenticator,
	}, nil
}

// schema returns the current schema. It is empty for the call that creates the cluster.
func (c *interceptor) schema() *graph.Schema {
	if !c.serving.Load() {
		return new(graph.Schema)
	}
	return c.backendSchema()
}

// isLianaMethod reports whether method belongs to Liana's own API instead of the gRPC health or
// reflection services. Those two services need no API key and are available during startup.
func isLianaMethod(method string) bool { return strings.HasPrefix(method, "/liana.") }

func (c *interceptor) unary(
	ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (any, error) {
	var requested time.Duration
	if deadline, ok := ctx.Deadline(); ok {
		requested = max(time.Until(deadline), 1)
	}
	ctx, cancel := context.WithTimeout(ctx, c.handlerTimeout(requested))
	defer cancel()

	var call unaryCall
	call.open(c, info.FullMethod)
	if stream := inboxStreamFrom(ctx); stream != nil { // A JSON call has none.
		call.weight = stream.request.weight
		call.bytes, stream.request.reserved = stream.request.reserved, reservation{}
	}
	call.begin(ctx, req, handle)
	call.startTrace()
	return call.serve()
}

// maxResponseMargin limits the part of a client's timeout that is reserved for sending the response.
const maxResponseMargin = 100 * time.Millisecond

// handlerTimeout returns Limits.RequestTimeout or slightly less than the client's timeout, whichever is
// shorter. requested is 0 if the client has no timeout. The client stops waiting at its deadline, so the
// handler must respond before then to report whether a write was applied.
func (c *interceptor) handlerTimeout(requested time.Duration) time.Duration {
	if requested == 0 {
		return c.limits.RequestTimeout
	}
	return min(c.limits.RequestTimeout, requested-min(requested/10, maxResponseMargin))
}

func (c *interceptor) stream(
	srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler,
) (err error) {
	if info.FullMethod == pb.Multiplexer_Multiplex_FullMethodName {
		return c.multiplexedStream(srv, ss, handle)
	}
	start := time.Now()
	tracedCtx, _ := c.startTrace(ss.Context(), start)
	ctx, cancel := context.WithCancelCause(tracedCtx)
	// Messages of client-streaming calls are left out of the audit log, because the goroutine that
	// receives them may still be running after the handler returns.
	in := &authorizedStream{
		ServerStream: ss,
		interceptor:  c,
		audited:      !info.IsClientStream && c.methods.auditMessage(info.FullMethod) != "",
	}
	defer func() {
		cancel(nil)
		err = c.finishCall(ctx, info.FullMethod, start, c.panicToError(info.FullMethod, recover(), err))
		c.auditCall(ctx, info.FullMethod, in.caller, in.firstRequest, nil, start, err)
	}()
	if in.caller, err = c.authorize(ctx, info.FullMethod); err != nil {
		return err
	}

	streams := c.streamShare(ctx, in.caller, info.FullMethod)
	if err := streams.Acquire(1); err != nil {
		return err
	}
	defer streams.Release(1)

	if in.caller != nil && in.caller.HasTypeRestriction() {
		in.schema = c.schema()
	}
	ss = in
	if info.IsClientStream {
		// This is the reflection service. Shutdown interrupts its wait for the next request.
		return handle(srv, &clientStream{ServerStream: ss, interceptor: c})
	}
	defer context.AfterFunc(c.stopping, func() { cancel(rpcerr.ErrStopping) })()
	err = handle(srv, &serverStream{ServerStream: ss, ctx: ctx, interceptor: c})
	if err != nil && context.Cause(ctx) == rpcerr.ErrStopping && !errors.Is(err, rpcerr.ErrStopping) {
		return rpcerr.ErrStopping
	}
	return err
}

// serverStream makes SendMsg fail if the context is done or the client stops reading. Otherwise a
// stalled client could hold a snapshot and block other consistency checks and exports indefinitely.
type serverStream struct {
	grpc.ServerStream
	ctx         context.Context
	interceptor *interceptor
}

func (s *serverStream) Context() context.Context { return s.ctx }

func (s *serverStream) SendMsg(m any) error {
	done := make(chan error, 1)
	s.interceptor.streamIO.Go(func() { done <- s.ServerStream.SendMsg(m) })

	timeout := time.NewTimer(s.interceptor.limits.RequestTimeout)
	defer timeout.Stop()
	ended := s.ctx.Done()
	for {
		select {
		case err := <-done:
			return err
		case <-ended:
			ended = nil
			timeout.Reset(finalSendTimeout)
		case <-timeout.C:
			if s.ctx.Err() != nil {
				return context.Cause(s.ctx)
			}
			return fmt.Errorf("%w (allowed: %v per message)",
				rpcerr.ErrSlowConsumer, s.interceptor.limits.RequestTimeout)
		}
	}
}

// finalSendTimeout is how long SendMsg still waits after the context is done. It lets a last
// message through, such as the health service's NOT_SERVING.
const finalSendTimeout = 100 * time.Millisecond

// clientStream makes RecvMsg fail when the server stops.
type clientStream struct {
	grpc.ServerStream
	interceptor *interceptor
}

func (s *clientStream) RecvMsg(m any) error {
	done := make(chan error, 1)
	s.interceptor.streamIO.Go(func() { done <- s.ServerStream.RecvMsg(m) })
	select {
	case err := <-done:
		return err
	case <-s.interceptor.stopping.Done():
		return rpcerr.ErrStopping
	}
}

// panicToError logs a recovered panic and returns an internal error. Without a panic it returns
// err.
func (c *interceptor) panicToError(method string, panicked any, err error) error {
	if panicked == nil {
		return err
	}
	c.metrics.panics.Inc()
	c.log.Error("panic in request handler", "method", method, "panic", panicked, "stack", string(debug.Stack()))
	return errors.New("panic")
}

// finishCall records the metrics of a call and converts its error to a gRPC status.
func (c *interceptor) finishCall(ctx context.Context, method string, start time.Time, err error) error {
	if err != nil {
		err = c.status(ctx, method, err)
	}

	elapsed := time.Since(start)
	c.metrics.series(method).observe(status.Code(err), elapsed)
	c.noteCall(c.methods.policy(method), elapsed)
	return err
}

// noteCall lets background work slow down for a call that has read data. Replicas note writes when they apply them.
func (c *interceptor) noteCall(policy methodPolicy, elapsed time.Duration) {
	if policy.class == pb.MethodPolicy_QUERY {
		c.callers.NoteRead(elapsed)
	}
}

// startTrace starts recording how long each step of a call takes. It returns a nil trace if both
// tracing and slow call logging are disabled.
func (c *interceptor) startTrace(ctx context.Context, start time.Time) (context.Context, *calltrace.Trace) {
	if c.slowThreshold == 0 && c.tracer == nil {
		return ctx, nil
	}
	return calltrace.New(ctx, start, c.tracer)
}

func (c *interceptor) isSlow(elapsed time.Duration) bool {
	return c.slowThreshold > 0 && elapsed >= c.slowThreshold
}

// logSlow logs a call and the timing of its steps if it exceeded the threshold.
func (c *interceptor) logSlow(
	method string, caller *auth.Caller, from func() string, elapsed time.Duration, trace *calltrace.Trace, attrs ...any,
) {
	if !c.isSlow(elapsed) {
		return
	}
	c.log.Warn("slow call", append([]any{
		"method", method, "duration", elapsed, "steps_ms", lazyString(trace.String), "peer", lazyString(from),
		"caller", lazyString(caller.String),
	}, attrs...)...)
}

// lazyString defers formatting a log value, because the logger drops most records under load.
type lazyString func() string

func (s lazyString) LogValue() slog.Value { return slog.StringValue(s()) }

// status converts err to a gRPC status. The methods of err can panic, for example if err holds a nil
// pointer. That happens after the handler has returned, so status must recover by itself.
func (c *interceptor) status(ctx context.Context, method string, err error) (converted error) {
	defer func() {
		if panicErr := c.panicToError(method, recover(), nil); panicErr != nil {
			converted = rpcerr.Report(ctx, c.log, panicErr, "method", method).Status()
		}
	}()
	if st, ok := status.FromError(err); ok { // gRPC's own services return statuses.
		return st.Err()
	}
	return rpcerr.Report(ctx, c.log, err, "method", method).Status()
}

func peerAddr(ctx context.Context) string {
	if p, ok := peer.FromContext(ctx); ok {
		return p.Addr.String()
	}
	return ""
}
