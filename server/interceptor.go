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
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// interceptor is what every call passes through: admission, who makes it, deadline, the guard
// against panics, metrics, the log of slow calls, and the turning of errors into
// statuses. The services embed it to reach the domain.
type interceptor struct {
	limits        Limits
	slowThreshold time.Duration
	tracer        calltrace.Tracer // nil: nobody traces
	log           *slog.Logger
	metrics       *callMetrics
	authenticator *auth.Authenticator
	methods       methodTable
	audit         *auditLog
	// serving is set once a backend is attached. Until then, calls do not reach their handlers.
	serving atomic.Bool

	inFlight      atomic.Int64
	streams       atomic.Int64 // of Liana's own services
	publicStreams atomic.Int64 // streams of health and reflection
	requestBytes  atomic.Int64 // of the requests being handled

	// stopping ends when the server begins to stop: streams end then, calls are
	// answered.
	stopping context.Context
	stop     context.CancelFunc
	// streamIO are goroutines that wait for a client's next message, or for a client to
	// take one. They end with their stream, a little after its handler.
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
		limits: cfg.Limits, slowThreshold: cfg.SlowCall, log: log, metrics: m, stopping: ctx, stop: cancel,
		authenticator: authenticator, methods: methods, audit: audit,
	}, nil
}

// isLianaMethod reports whether a method is Liana's own: health and reflection need no key, and
// answer while the server starts.
func isLianaMethod(method string) bool { return strings.HasPrefix(method, "/liana.") }

// checkCapacity admits a call that is counted in n, which must not pass limit.
func (c *interceptor) checkCapacity(method string, n *atomic.Int64, limit int) error {
	if isLianaMethod(method) && !c.serving.Load() {
		return rpcerr.ErrNotReady
	}
	if n.Load() > int64(limit) {
		return fmt.Errorf("%w (allowed: %d)", rpcerr.ErrTooManyCalls, limit)
	}
	return nil
}

func (c *interceptor) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (resp any, err error) {
	start := time.Now()
	var caller *auth.Caller
	c.inFlight.Add(1)
	size, overBudget := c.ReserveBytes(req)
	ctx, trace := c.startTrace(ctx, start)
	callCtx := ctx // The timeout that is added below is canceled before the deferred function runs.
	defer func() {
		c.inFlight.Add(-1)
		c.ReleaseBytes(size)
		if err != nil && c.methods.requiredRole(info.FullMethod) == auth.Write {
			c.PaceRejection(callCtx, err, req, size)
		}
		err = c.finishCall(ctx, info.FullMethod, start, c.panicToError(info.FullMethod, recover(), err))
		if isLianaMethod(info.FullMethod) {
			c.logSlow(info.FullMethod, func() string { return peerAddr(ctx) }, time.Since(start), trace, "code", status.Code(err).String())
		}
		c.auditCall(ctx, info.FullMethod, caller, req, start, err)
	}()
	if isLianaMethod(info.FullMethod) { // health answers under any load
		if err := c.checkCapacity(info.FullMethod, &c.inFlight, c.maxCalls(info.FullMethod)); err != nil {
			return nil, err
		}
		if overBudget != nil {
			return nil, overBudget
		}
	}
	caller, err = c.authorize(ctx, info.FullMethod)
	if err == nil {
		err = authorizeRequest(caller, req)
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithDeadline(ctx, handlerDeadline(ctx, start, c.limits.MaxCallTime))
	defer cancel()
	return handle(ctx, req)
}

// maxResponseMargin limits the part of a client's timeout that is reserved for sending the response.
const maxResponseMargin = 100 * time.Millisecond

// handlerDeadline returns when a handler must give up: after limit, or shortly before the client's
// deadline. At that deadline gRPC resets the stream, and the client would not learn whether its
// write was applied.
func handlerDeadline(ctx context.Context, start time.Time, limit time.Duration) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		timeout := deadline.Sub(start)
		limit = min(limit, timeout-min(timeout/10, maxResponseMargin))
	}
	return start.Add(limit)
}

// ReserveBytes counts the bytes of a request, which the caller takes off again, error or
// not. What is refused has been read and decoded: the bound is on what waits for
// disks and other nodes, and keeps its bytes meanwhile.
func (c *interceptor) ReserveBytes(req any) (size int64, err error) {
	if m, ok := req.(proto.Message); ok {
		size = int64(proto.Size(m))
	}
	if c.requestBytes.Add(size) > int64(c.limits.MaxCallBytes) && size > smallRequestBytes {
		err = fmt.Errorf("%w (allowed: %d bytes of requests)", rpcerr.ErrTooManyCalls, c.limits.MaxCallBytes)
	}
	return size, err
}

// ReleaseBytes undoes ReserveBytes.
func (c *interceptor) ReleaseBytes(size int64) { c.requestBytes.Add(-size) }

// streamCounter returns where the streams of a method are counted, and how many there may be.
// Clients watch the health with each of their connections, and need no key for it: that must
// not keep out who reads and writes.
func (c *interceptor) streamCounter(method string) (open *atomic.Int64, limit int) {
	if isLianaMethod(method) {
		return &c.streams, c.limits.MaxStreams
	}
	return &c.publicStreams, c.limits.MaxConnections
}

func (c *interceptor) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) (err error) {
	start := time.Now()
	tracedCtx, _ := c.startTrace(ss.Context(), start)
	ctx, cancel := context.WithCancelCause(tracedCtx)
	// A stream of the client's is read by goroutines that may outlive its handler.
	in := &authorizedStream{ServerStream: ss, audited: !info.IsClientStream && c.methods.requiredRole(info.FullMethod) == auth.Admin}
	open, limit := c.streamCounter(info.FullMethod)
	open.Add(1)
	defer func() {
		cancel(nil)
		open.Add(-1)
		err = c.finishCall(ctx, info.FullMethod, start, c.panicToError(info.FullMethod, recover(), err))
		c.auditCall(ctx, info.FullMethod, in.caller, in.firstRequest, start, err)
	}()
	if err := c.checkCapacity(info.FullMethod, open, limit); err != nil {
		return err
	}
	if in.caller, err = c.authorize(ctx, info.FullMethod); err != nil {
		return err
	}
	ss = in
	if info.IsClientStream {
		// What is being handled when the server stops is answered: only the wait for
		// the client's next message ends.
		return handle(srv, &clientStream{ServerStream: ss, interceptor: c})
	}
	defer context.AfterFunc(c.stopping, func() { cancel(rpcerr.ErrStopping) })()
	err = handle(srv, &serverStream{ServerStream: ss, ctx: ctx, interceptor: c})
	if err != nil && context.Cause(ctx) == rpcerr.ErrStopping && !errors.Is(err, rpcerr.ErrStopping) {
		return rpcerr.ErrStopping
	}
	return err
}

// serverStream ends when its context does, and when its client does not read: what
// a check or an export holds meanwhile, others wait for.
type serverStream struct {
	grpc.ServerStream
	ctx         context.Context
	interceptor *interceptor
}

func (s *serverStream) Context() context.Context { return s.ctx }

func (s *serverStream) SendMsg(m any) error {
	done := make(chan error, 1)
	s.interceptor.streamIO.Go(func() { done <- s.ServerStream.SendMsg(m) })
	limit := time.NewTimer(s.interceptor.limits.MaxCallTime)
	defer limit.Stop()
	ended := s.ctx.Done()
	for {
		select {
		case err := <-done:
			return err
		case <-ended:
			ended = nil
			limit.Reset(finalSendTimeout)
		case <-limit.C:
			if s.ctx.Err() != nil {
				return context.Cause(s.ctx)
			}
			return fmt.Errorf("%w (allowed: %v for a message)", rpcerr.ErrSlowConsumer, s.interceptor.limits.MaxCallTime)
		}
	}
}

// finalSendTimeout is how long a stream that ends waits for its client to take a message
// all the same, such as that of the health service that says so.
const finalSendTimeout = 100 * time.Millisecond

// clientStream is a stream whose RecvMsg ends when the server stops.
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

// panicToError turns a panic into an error; the process goes on.
func (c *interceptor) panicToError(method string, panicked any, err error) error {
	if panicked == nil {
		return err
	}
	c.metrics.panics.Inc()
	c.log.Error("panic in a call", "method", method, "panic", panicked, "stack", string(debug.Stack()))
	return errors.New("panic")
}

// finishCall counts a call and makes the status of its error.
func (c *interceptor) finishCall(ctx context.Context, method string, start time.Time, err error) error {
	if err != nil {
		err = c.status(ctx, method, err)
	}
	c.metrics.observe(method, status.Code(err), time.Since(start))
	return err
}

// startTrace notes the steps of a call, for the log of slow ones or for traces; nil: nobody wants them.
func (c *interceptor) startTrace(ctx context.Context, start time.Time) (context.Context, *calltrace.Trace) {
	if c.slowThreshold == 0 && c.tracer == nil {
		return ctx, nil
	}
	return calltrace.New(ctx, start, c.tracer)
}

// logSlow tells of a call that took long, at which steps, and what more there is.
func (c *interceptor) logSlow(method string, from func() string, elapsed time.Duration, trace *calltrace.Trace, attrs ...any) {
	if c.slowThreshold == 0 || elapsed < c.slowThreshold {
		return
	}
	c.log.Warn("slow call", append([]any{
		"method", method, "duration", elapsed, "steps_ms", lazyString(trace.String), "peer", lazyString(from),
	}, attrs...)...)
}

// lazyString defers formatting a log value, because the handler drops most records under load.
type lazyString func() string

func (f lazyString) LogValue() slog.Value { return slog.StringValue(f()) }

func (c *interceptor) status(ctx context.Context, method string, err error) error {
	if st, ok := status.FromError(err); ok { // of grpc's own services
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
