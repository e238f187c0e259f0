// Package tracing sends spans of calls to an OpenTelemetry collector.
package tracing
