package tracing

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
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

// Config says where traces go. Without an endpoint there are none.
type Config struct {
	// Endpoint is the collector's OTLP port for gRPC, host:port.
	Endpoint string `yaml:"endpoint"`
	// TLS is used on the way there, with the system's authorities.
	TLS bool `yaml:"tls"`
	// SampleRatio of the calls that are traced whose clients do not trace: 0 to 1. A client that
	// traces decides for its calls.
	SampleRatio float64 `yaml:"share"`
}

// Validate names what is wrong.
func (c Config) Validate() error {
	if c.Endpoint == "" {
		return nil
	}
	var errs []error
	if _, _, err := net.SplitHostPort(c.Endpoint); err != nil {
		errs = append(errs, fmt.Errorf("tracing.endpoint: %q is not host:port, such as 127.0.0.1:4317", c.Endpoint))
	}
	if c.SampleRatio < 0 || c.SampleRatio > 1 {
		errs = append(errs, fmt.Errorf("tracing.share: %g (allowed: 0 to 1)", c.SampleRatio))
	}
	return errors.Join(errs...)
}

// Tracer makes spans. It implements calltrace.Tracer.
type Tracer struct {
	log      *slog.Logger
	provider *sdktrace.TracerProvider
	tracer   trace.Tracer
	carrier  propagation.TraceContext
}

var _ calltrace.Tracer = (*Tracer)(nil)

// sendTime bounds the wait for the collector. What it does not take is dropped.
const sendTime = 5 * time.Second

// closeTime is what the last spans get of a stop.
const closeTime = time.Second

// Open returns a tracer, nil where the configuration has none. It needs no collector to be up.
func Open(cfg Config, log *slog.Logger) (*Tracer, error) {
	if cfg.Endpoint == "" {
		return nil, nil
	}
	// Of the whole process: there is no other way.
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { log.Warn("traces are lost", "error", err) }))
	opts := []otlptracegrpc.Option{otlptracegrpc.WithEndpoint(cfg.Endpoint), otlptracegrpc.WithTimeout(sendTime)}
	if !cfg.TLS {
		opts = append(opts, otlptracegrpc.WithInsecure())
	}
	exporter, err := otlptracegrpc.New(context.Background(), opts...)
	if err != nil {
		return nil, fmt.Errorf("tracing: %w", err)
	}
	t := &Tracer{log: log, provider: sdktrace.NewTracerProvider(
		sdktrace.WithBatcher(exporter),
		sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(cfg.SampleRatio))),
		sdktrace.WithResource(resource.NewSchemaless(attribute.String("service.name", "lianad"))),
	)}
	t.tracer = t.provider.Tracer("github.com/lianadb/liana")
	return t, nil
}

// ServerOption makes a span of each call, below that of its client.
func (t *Tracer) ServerOption() grpc.ServerOption {
	return grpc.StatsHandler(otelgrpc.NewServerHandler(
		otelgrpc.WithTracerProvider(t.provider), otelgrpc.WithPropagators(t.carrier),
		otelgrpc.WithFilter(func(info *stats.RPCTagInfo) bool { return info.FullMethodName != "/grpc.health.v1.Health/Check" }),
	))
}

// Start implements calltrace.Tracer.
func (t *Tracer) Start(ctx context.Context, name string) (context.Context, func()) {
	ctx, span := t.tracer.Start(ctx, name)
	return ctx, func() { span.End() }
}

// header is where the W3C's form has the span.
const header = "traceparent"

// Inject implements calltrace.Tracer.
func (t *Tracer) Inject(ctx context.Context) string {
	m := propagation.MapCarrier{}
	t.carrier.Inject(ctx, m)
	return m[header]
}

// Extract implements calltrace.Tracer.
func (t *Tracer) Extract(ctx context.Context, span string) context.Context {
	return t.carrier.Extract(ctx, propagation.MapCarrier{header: span})
}

// Close sends what is left, if the collector takes it at once.
func (t *Tracer) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), closeTime)
	defer cancel()
	if err := t.provider.Shutdown(ctx); err != nil {
		t.log.Warn("traces are lost", "error", err)
	}
}
