package io.github.lianadb.client;

import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanKind;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.Context;
import java.util.HashMap;
import java.util.Map;

/** The adapter for OpenTelemetry that the README shows. */
record TracedCall(Span span) implements CallObserver.ObservedCall {
    static TracedCall start(Tracer tracer, String method) {
        return new TracedCall(tracer.spanBuilder(method).setSpanKind(SpanKind.CLIENT).startSpan());
    }

    @Override
    public String traceparent() {
        var headers = new HashMap<String, String>();
        W3CTraceContextPropagator.getInstance().inject(Context.root().with(span), headers, Map::put);
        return headers.get("traceparent");
    }

    @Override
    public void end(Throwable error) {
        if (error != null) {
            span.recordException(error).setStatus(StatusCode.ERROR);
        }
        span.end();
    }
}
