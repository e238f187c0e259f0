package io.github.lianadb.client;

import java.time.Duration;
import java.util.Objects;
import java.util.function.Supplier;

/**
 * The settings that a view of a client applies to its calls.
 *
 * @param tokens those of the view's session, or null
 * @param sessions null, unless the view looks up a session for each call; see {@link #withCurrentSession}
 */
record Scope(Cluster cluster, long timeoutNanos, boolean linearizable, int maxStalenessMillis, Tokens tokens,
        Supplier<Session> sessions) {
    Scope withTimeout(Duration timeout) {
        return new Scope(cluster, nanos(timeout), linearizable, maxStalenessMillis, tokens, sessions);
    }

    Scope withLinearizable() {
        return new Scope(cluster, timeoutNanos, true, maxStalenessMillis, tokens, sessions);
    }

    Scope withMaxStaleness(Duration limit) {
        return new Scope(cluster, timeoutNanos, linearizable, stalenessMillis(limit), tokens, sessions);
    }

    Scope withTokens(Tokens tokens) {
        return new Scope(cluster, timeoutNanos, linearizable, maxStalenessMillis, tokens, null);
    }

    Scope withSessions(Supplier<Session> sessions) {
        return new Scope(cluster, timeoutNanos, linearizable, maxStalenessMillis, null, sessions);
    }

    /**
     * Returns settings that use the calling thread's session on threads that have none. Reads on such a thread stay
     * linearizable, because it may also have written through another view.
     */
    Scope withFallbackSession() {
        Session origin = sessions == null ? null : sessions.get();
        if (origin == null) {
            return this;
        }
        return withSessions(() -> Objects.requireNonNullElseGet(sessions.get(), origin::linearizable));
    }

    /** Looks up the calling thread's session, and returns settings that are the same on every thread. */
    Scope withCurrentSession() {
        if (sessions == null) {
            return this;
        }

        Session session = sessions.get();
        if (session == null) {
            // No token covers the caller's earlier writes, so only a linearizable read is certain to see them.
            return withTokens(null).withLinearizable();
        }

        Scope current = withTokens(session.scope.tokens);
        return session.scope.linearizable ? current.withLinearizable() : current;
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
