package io.github.lianadb.client;

import java.util.IdentityHashMap;
import java.util.Map;

/** Decides when a slow read is also sent to another node. Its state belongs to the I/O thread. */
final class HedgePolicy {
    /** A read is slow after this multiple of its method's average latency, but not before MIN_DELAY_NANOS. */
    private static final int FACTOR = 3;
    static final long MIN_DELAY_NANOS = 20_000_000;
    private static final long INITIAL_LATENCY_NANOS = 30_000_000;
    private static final int LATENCY_SAMPLES = 32;
    /** It takes this many successful reads to earn a hedge, so hedges cannot feed an overload. */
    private static final int READS_PER_HEDGE = 20;
    private static final int MAX_CREDIT = 64 * READS_PER_HEDGE;

    private final Map<Rpc, Long> averageNanos = new IdentityHashMap<>();
    private int credit = MAX_CREDIT; // in reads

    long delayNanos(Rpc rpc) {
        return Math.max(FACTOR * average(rpc), MIN_DELAY_NANOS);
    }

    /** Records a successful read. It caps the latency, so that one stall does not delay the hedges of the next. */
    void observe(Rpc rpc, long latencyNanos) {
        long sample = Math.min(latencyNanos, delayNanos(rpc));
        long average = average(rpc);
        averageNanos.put(rpc, average + (sample - average) / LATENCY_SAMPLES);
        credit = Math.min(credit + 1, MAX_CREDIT);
    }

    /** Reports whether a hedge may be sent, and if so counts it. */
    boolean spend() {
        if (credit < READS_PER_HEDGE) {
            return false;
        }
        credit -= READS_PER_HEDGE;
        return true;
    }

    private long average(Rpc rpc) {
        return averageNanos.getOrDefault(rpc, INITIAL_LATENCY_NANOS);
    }
}
