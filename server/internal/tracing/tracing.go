package tracing

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/lianadb/liana/graph/calltrace"
)

// Config configures tracing, which is disabled if Endpoint is empty.
type Config struct {
	// Endpoint is the `host:port` of the collector's OTLP gRPC receiver. Setting it enables tracing.
	Endpoint string `yaml:"endpoint"`
	// TLS enables TLS to the collector, verified with the system's root certificates.
	TLS bool `yaml:"tls"`
	// SampleRatio is the fraction of requests to trace, from 0 to 1. If a client sends a trace
	// context, its sampling decision applies instead.
	SampleRatio float64 `yaml:"sample_ratio"`
}

// Validate returns an error that names each invalid field.
func (c Config) Validate() error {
	if c.Endpoint == "" {
		return nil
	}
	var errs []error
	if _, _, err := net.SplitHostPort(c.Endpoint); err != nil {
		errs = append(errs, fmt.Errorf("tracing.endpoint: %q is not host:port, such as 127.0.0.1:4317", c.Endpoint))
	}
	if c.SampleRatio < 0 || c.SampleRatio > 1 {
		errs = append(errs, fmt.Errorf("tracing.sample_ratio: %g is out of range (allowed: 0 to 1)", c.SampleRatio))
	}
	return errors.Join(errs...)
}

// Tracer creates and exports spans. It implements calltrace.Tracer.
type Tracer struct {
	calls      stats.Handler // creates the spans of calls
	log        *slog.Logger
	provider   *sdktrace.TracerProvider
	tracer     trace.Tracer
	propagator propagation.TraceContext
}

var _ calltrace.Tracer = (*Tracer)(nil)

// exportTimeout limits one export. Spans that time out are dropped.
const exportTimeout = 5 * time.Second

// shutdownTimeout limits the final export in Close.
const shutdownTimeout = time.Second

// Open returns a Tracer, or nil if tracing is disabled. The collector does not need to be
// reachable.
func Open(cfg Config, log *slog.Logger) (*Tracer, error) {
	if cfg.Endpoint == "" {
		return nil, nil
	}

	// OpenTelemetry supports only a process-wide error handler.
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { log.Warn("failed to export traces", "error", err) }))

	// The scheme overrides that of OTEL_EXPORTER_OTLP_ENDPOINT, which could otherwise turn TLS off. Explicit
	// credentials would also do that, but they would replace the certificates that the environment names.
	endpoint := url.URL{Scheme: "http", Host: cfg.Endpoint}
	if cfg.TLS {
		endpoint.Scheme = "https"
	}
	exporter, err := otlptracegrpc.New(context.Background(),
		otlptracegrpc.WithEndpointURL(endpoint.String()), otlptracegrpc.WithTimeout(exportTimeout))
	if err != nil {
		return nil, fmt.Errorf("tracing: %w", err)
	}

	t := &Tracer{
		log: log,
		provider: sdktrace.NewTracerProvider(
			sdktrace.WithBatcher(exporter),
			sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(cfg.SampleRatio))),
			sdktrace.WithResource(resource.NewSchemaless(attribute.String("service.name", "lianad"))),
		),
	}
	t.tracer = t.provider.Tracer("github.com/lianadb/liana")
	t.calls = t.statsHandler()
	return t, nil
}

// ServerOption returns an option that creates a span for each RPC except health checks and the
// streams that carry multiplexed calls.
func (t *Tracer) ServerOption() grpc.ServerOption { return grpc.StatsHandler(t.calls) }

func (t *Tracer) statsHandler() stats.Handler {
	return otelgrpc.NewServerHandler(
		otelgrpc.WithTracerProvider(t.provider), otelgrpc.WithPropagators(t.propagator),
		otelgrpc.WithFilter(func(info *stats.RPCTagInfo) bool {
			return info.FullMethodName != "/grpc.health.v1.Health/Check" &&
				info.FullMethodName != "/liana.v1.Multiplexer/Multiplex"
		}),
	)
}

// StartCall gives a multiplexed or JSON call, which gRPC does not see, the span that ServerOption creates for a
// plain call. The caller must pass the call's status to end.
func (t *Tracer) StartCall(ctx context.Context, method string) (_ context.Context, end func(error)) {
	start := time.Now()
	ctx = t.calls.TagRPC(ctx, &stats.RPCTagInfo{FullMethodName: method})
	return ctx, func(err error) {
		t.calls.HandleRPC(ctx, &stats.End{BeginTime: start, EndTime: time.Now(), Error: err})
	}
}

// WithSpans wraps an interceptor, so that each call gets a span from StartCall.
func (t *Tracer) WithSpans(next grpc.UnaryServerInterceptor) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		ctx, end := t.StartCall(ctx, info.FullMethod)
		resp, err := next(ctx, req, info, handle)
		end(err)
		return resp, err
	}
}

// WithStreamSpans is like WithSpans, but for streams.
func (t *Tracer) WithStreamSpans(next grpc.StreamServerInterceptor) grpc.StreamServerInterceptor {
	return func(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		ctx, end := t.StartCall(ss.Context(), info.FullMethod)
		err := next(srv, tracedStream{ss, ctx}, info, handle)
		end(err)
		return err
	}
}

type tracedStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s tracedStream) Context() context.Context { return s.ctx }

// Start implements calltrace.Tracer.
func (t *Tracer) Start(ctx context.Context, name string) (context.Context, func()) {
	ctx, span := t.tracer.Start(ctx, name)
	return ctx, func() { span.End() }
}

// traceParentHeader is defined by W3C Trace Context.
const traceParentHeader = "traceparent"

// Inject implements calltrace.Tracer.
func (t *Tracer) Inject(ctx context.Context) string {
	m := propagation.MapCarrier{}
	t.propagator.Inject(ctx, m)
	return m[traceParentHeader]
}

// Extract implements calltrace.Tracer.
func (t *Tracer) Extract(ctx context.Context, span string) context.Context {
	return t.propagator.Extract(ctx, propagation.MapCarrier{traceParentHeader: span})
}

// Close exports the remaining spans, waiting for at most one second.
func (t *Tracer) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	if err := t.provider.Shutdown(ctx); err != nil {
		t.log.Warn("failed to export traces", "error", err)
	}
}
