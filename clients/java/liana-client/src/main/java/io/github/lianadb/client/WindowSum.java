package io.github.lianadb.client;

import java.util.List;

/**
 * The sum of a metric in the periods of a range.
 *
 * @param periods the value of each period, oldest first; it is empty except from {@link Liana#getMetricPeriods}
 */
public record WindowSum(long value, PeriodRange range, List<Long> periods) {
    static WindowSum fromProto(io.github.lianadb.liana.v1.Counter c) {
        return new WindowSum(c.getValue(), PeriodRange.fromProto(c.getRange()), List.copyOf(c.getPeriodsList()));
    }
}
