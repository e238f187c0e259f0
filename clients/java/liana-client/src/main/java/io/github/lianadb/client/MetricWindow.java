package io.github.lianadb.client;

import java.time.Duration;
import java.time.Instant;

/**
 * Selects a time range of a metric that keeps periods. A start without an end selects the periods that begin
 * at or after it, or else the current one. The call throws {@link LianaException.Invalid} if any other bound in the
 * past is inside a period, or if the window starts before the oldest period.
 *
 * @param since the inclusive start, or null for the oldest period that is kept
 * @param until the exclusive end, or null
 * @param last how long before each call the window starts, or null; it excludes {@code since}
 */
public record MetricWindow(String metric, Instant since, Instant until, Duration last) {
    public MetricWindow {
        if (last != null && (last.isNegative() || last.isZero())) {
            throw LianaException.invalid("last", "must be positive, but is " + last);
        }
        Protos.reject(last != null && since != null, "since", "a window with last");
    }

    /** Selects a window that starts this long before each call, so you can keep it in a constant. */
    public static MetricWindow last(String metric, Duration length) {
        return new MetricWindow(metric, null, null, length);
    }

    /** Selects a fixed time range. Either bound may be null. */
    public static MetricWindow between(String metric, Instant since, Instant until) {
        return new MetricWindow(metric, since, until, null);
    }

    /** The result depends on the current time, so it must not be cached. */
    io.github.lianadb.liana.v1.MetricWindow toProto() {
        var window = Protos.window(last == null ? since : Instant.now().minus(last), until);
        return io.github.lianadb.liana.v1.MetricWindow.newBuilder().setMetric(metric).setWindow(window).build();
    }
}
