package client_test

import (
	"context"
	"os"
	"testing"

	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/lianadb/liana/clients/go/client"
)

// observeWith is the example in docs/clients.md.
func observeWith(tracer trace.Tracer) client.CallObserver {
	return func(ctx context.Context, method string) (string, func(error)) {
		ctx, span := tracer.Start(ctx, method, trace.WithSpanKind(trace.SpanKindClient))
		headers := propagation.MapCarrier{}
		propagation.TraceContext{}.Inject(ctx, headers)
		return headers.Get("traceparent"), func(err error) {
			if err != nil {
				span.SetStatus(codes.Error, err.Error())
			}
			span.End()
		}
	}
}

// The Tracing scenario of the conformance suite checks the spans of the server.
func TestOpenTelemetryGetsOneSpanPerCall(t *testing.T) {
	spans := tracetest.NewSpanRecorder()
	tracer := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)).Tracer("test")
	c := newClient(t, client.Config{Addrs: []string{os.Getenv("LIANA_ADDR")}, Observer: observeWith(tracer)})
	ctx, handler := tracer.Start(t.Context(), "handler")
	defer handler.End()

	user := client.V("user", "1")
	must(c.CountEdges(ctx, user.Out("like")))
	wantError(t, errorOf(c.AddEdge(ctx, client.Edge{})), client.ErrInvalid)
	must(c.Traverse(ctx, client.Traversal{Start: user, Steps: []client.Step{{Edges: client.Out("like")}}}))
	collect(c.Watch(ctx, client.WatchQuery{FromOldest: true, UntilCaughtUp: true}))

	got := convert(spans.Ended(), func(span sdktrace.ReadOnlySpan) string {
		want(t, handler.SpanContext().SpanID().String(), span.Parent().SpanID())
		return span.Name() + ":" + span.Status().Code.String()
	})
	want(t, "[liana.v1.Graph/CountEdges:Unset liana.v1.Graph/AddEdge:Error liana.v1.Graph/Traverse:Unset "+
		"liana.v1.Changes/Watch:Unset]", got)
}
