package io.github.lianadb.client;

import java.time.Instant;

/**
 * The state of a counter.
 *
 * @param value the value, or 0 if the counter does not exist
 * @param expireAt when the counter expires, or null
 */
public record CounterValue(Counter counter, long value, boolean exists, Instant expireAt) {
    static CounterValue fromProto(io.github.lianadb.liana.v1.Counter c) {
        return new CounterValue(
                Counter.fromProto(c.getCounter()), c.getValue(), c.getExists(), Protos.instant(c.getExpireAt()));
    }
}
