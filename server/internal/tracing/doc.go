// Package tracing exports request traces to an OpenTelemetry collector over OTLP.
//
// Each RPC or Redis pipeline is a span, with a child span for each step recorded by package
// calltrace. Spans contain names and times, but no keys or properties. They are exported in the
// background and dropped if the collector is unavailable.
//
// Requests between nodes share a stream, so each carries its own W3C trace context instead of using
// gRPC metadata.
package tracing
