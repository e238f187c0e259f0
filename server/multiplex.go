package server

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/internal/capacity"
)

// newMultiplexer returns the service that carries unary calls on streams. These calls use the same
// handlers, limits and metrics as plain unary calls.
func (s *Server) newMultiplexer() *callmux.Server {
	c := s.interceptor
	cfg := callmux.ServerConfig{
		Accept: c.acceptMultiplexed, Interceptor: c.serveCall, Timeout: c.handlerTimeout, Stopping: c.stopping.Done(),
		OnFrame: c.metrics.frames.Inc,
	}
	if limit := s.cfg.Limits.MaxConnectionAge; limit > 0 {
		cfg.MaxAge = func(ctx context.Context) time.Duration {
			return maxStreamAge(time.Since(connFromContext(ctx).opened), limit)
		}
	}
	if s.tracer != nil {
		cfg.Interceptor = withTraceparent(s.tracer.WithSpans(cfg.Interceptor))
	}
	mux := callmux.NewServer(cfg)
	s.services.Register(mux)
	return mux
}

// withTraceparent puts the trace context of a multiplexed call in its metadata, where a unary call has it.
// This replaces any trace context of the stream, which a proxy may have added.
func withTraceparent(next grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		parent := callmux.Traceparent(ctx)
		if parent == "" {
			return next(ctx, req, info, handle)
		}
		if md, ok := metadata.FromIncomingContext(ctx); ok {
			md.Set("traceparent", parent)
			md.Delete("tracestate")
			ctx = metadata.NewIncomingContext(ctx, md)
		}
		return next(ctx, req, info, handle)
	}
}

// streamGrace is how long a multiplexed stream may accept calls after its client was asked to reconnect.
const streamGrace = 10 * time.Second

// maxStreamAge returns how long a new multiplexed stream may last on a connection of the given age. gRPC does
// not tell a stream when it asks the client to reconnect, which it does up to 10% before the limit.
func maxStreamAge(connectionAge, limit time.Duration) time.Duration {
	return max(limit-limit/10-connectionAge, 0) + streamGrace
}

// acceptMultiplexed reports whether the caller that opened a stream may still call method. If not,
// the call is declined, and the client repeats it as a plain unary call. checkHeaders then
// authenticates that call with the current API keys, and reports and audits any denial.
func (c *interceptor) acceptMultiplexed(ctx context.Context, method string) bool {
	caller, _ := ctx.Value(callerKey{}).(*auth.Caller)
	return caller != nil && caller.CheckActive() == nil && caller.Role().Includes(c.methods.requiredRole(method))
}

// multiplexedStream intercepts a stream of the Multiplexer service. Each call on the stream counts
// toward the metrics and the API key's rate limit, so an accepted stream does not count itself.
func (c *interceptor) multiplexedStream(srv any, ss grpc.ServerStream, handle grpc.StreamHandler) error {
	const method = pb.Multiplexer_Multiplex_FullMethodName
	ctx, start := ss.Context(), time.Now()
	caller, err := c.authorize(ctx, method)
	if err == nil {
		streams := c.shared.muxStreams.Share(caller, capacity.Read)
		if err = streams.Acquire(1); err == nil {
			defer streams.Release(1)
		}
	}
	if err != nil {
		err = c.finishCall(ctx, method, start, err)
		c.auditCall(ctx, method, caller, nil, nil, start, err)
		return err
	}
	return handle(srv, ss)
}
