package io.github.lianadb.client;

import java.time.Duration;
import java.util.function.Supplier;

/** The settings that a view of a client applies to its calls. Without a session, the supplier returns null. */
record Scope(Cluster cluster, long timeoutNanos, boolean linearizable, int maxStalenessMillis,
        Supplier<Tokens> tokens) {
    Scope withTimeout(Duration timeout) {
        return new Scope(cluster, nanos(timeout), linearizable, maxStalenessMillis, tokens);
    }

    Scope withLinearizable() {
        return new Scope(cluster, timeoutNanos, true, maxStalenessMillis, tokens);
    }

    Scope withMaxStaleness(Duration limit) {
        return new Scope(cluster, timeoutNanos, linearizable, stalenessMillis(limit), tokens);
    }

    Scope withTokens(Supplier<Tokens> tokens) {
        return new Scope(cluster, timeoutNanos, linearizable, maxStalenessMillis, tokens);
    }

    /** Keeps the calling thread's session for later calls on other threads. */
    Scope withCurrentSession() {
        Tokens current = tokens.get();
        return withTokens(() -> current);
    }

    /** Converts a timeout. The limit is the age after which the server no longer applies a retry of a write. */
    static long nanos(Duration timeout) {
        if (timeout.isNegative() || timeout.isZero() || timeout.compareTo(Duration.ofMinutes(5)) > 0) {
            throw new IllegalArgumentException("timeout: must be positive and at most 5 minutes, but is " + timeout);
        }
        return timeout.toNanos();
    }

    static int stalenessMillis(Duration limit) {
        boolean inRange = limit.compareTo(Duration.ofSeconds(1)) >= 0 && limit.compareTo(Duration.ofHours(24)) <= 0;
        if (!inRange && !limit.isZero()) {
            throw new IllegalArgumentException("maxStaleness: must be 0, or 1 second to 24 hours, but is " + limit);
        }
        return (int) limit.toMillis();
    }
}
