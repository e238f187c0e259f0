package io.github.lianadb.client;

import java.time.Duration;
import java.time.ZoneId;
import java.time.ZoneOffset;

/**
 * Limits how often a write may take effect. A quota of an edge write belongs to the source vertex, and the write
 * costs 1 if it adds the edge or any label. A quota of an increment belongs to the counter, and the increment costs its
 * delta.
 *
 * <p>The first write that is charged in a period fixes the period's end. A later write with another period or offset
 * cannot make the quota reset earlier. The result of a write has a {@link QuotaStatus}.
 *
 * @param name distinguishes the quotas of one source vertex or counter, in 1 to 320 bytes
 * @param period whole seconds, from 1 second to 366 days
 * @param offset the time zone to whose midnight the periods are aligned
 * @param timeZone a named zone of the schema to use instead of the offset, or null; the period must be whole days
 */
public record Quota(String name, long limit, Duration period, ZoneOffset offset, ZoneId timeZone) {
    public Quota {
        if (period.getNano() != 0) {
            throw LianaException.invalid("quota.period", "must be a whole number of seconds, but is " + period);
        }
    }

    public Quota(String name, long limit, Duration period, ZoneOffset offset) {
        this(name, limit, period, offset, null);
    }

    public static Quota of(String name, long limit, Duration period) {
        return new Quota(name, limit, period, ZoneOffset.UTC);
    }

    /** Returns a quota that resets at midnight UTC. */
    public static Quota perDay(String name, long limit) {
        return of(name, limit, Duration.ofDays(1));
    }

    public Quota withOffset(ZoneOffset offset) {
        return new Quota(name, limit, period, offset, timeZone);
    }

    /** Returns a quota whose days follow a zone of the schema, such as Europe/Berlin, with summer time. */
    public Quota withTimeZone(ZoneId timeZone) {
        return new Quota(name, limit, period, offset, timeZone);
    }

    io.github.lianadb.liana.v1.Quota toProto() {
        return io.github.lianadb.liana.v1.Quota.newBuilder().setName(name).setLimit(limit)
                .setPeriodSeconds(period.getSeconds()).setUtcOffsetSeconds(offset.getTotalSeconds())
                .setTimeZone(timeZone == null ? "" : timeZone.getId()).build();
    }
}
