package io.github.lianadb.client;

import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;

/**
 * Consecutive periods of a metric. Period {@code i} starts at {@code since.plus(step.multipliedBy(i))}, except
 * that the days of a metric with a {@code time_zone} follow its calendar.
 *
 * @param until the end of the last period, which may be in the future; it equals {@code since} if there is no period
 */
public record PeriodRange(Instant since, Instant until, Duration step) {
    static PeriodRange fromProto(io.github.lianadb.liana.v1.PeriodRange r) {
        return new PeriodRange(Protos.instant(r.getSince()), Protos.instant(r.getUntil()),
                Duration.of(r.getStep(), ChronoUnit.MICROS));
    }

    io.github.lianadb.liana.v1.PeriodRange toProto() {
        return io.github.lianadb.liana.v1.PeriodRange.newBuilder().setSince(Protos.micros("since", since))
                .setUntil(Protos.micros("until", until)).setStep(step.toNanos() / 1000).build();
    }
}
