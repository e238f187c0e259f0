package io.github.lianadb.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.ArrayDeque;
import java.util.concurrent.ScheduledExecutorService;
import org.jspecify.annotations.NullMarked;

/**
 * Holds the calls that have just started. Most of them end within a few milliseconds, and thus never need a timer or
 * the cluster's ticks. One shared timer finds the others, and lets them {@link Call#monitor} themselves. The state
 * belongs to the I/O thread.
 */
@NullMarked
final class YoungCalls {
    /** A call leaves after one or two of these intervals, which is before the earliest hedge is due. */
    private static final long SWEEP_NANOS = HedgePolicy.MIN_DELAY_NANOS * 2 / 5;

    private final ScheduledExecutorService loop;
    private final ArrayDeque<Call<?, ?>> calls = new ArrayDeque<>(); // oldest first; many have already ended
    private int seen; // the calls that were present at the last sweep

    YoungCalls(ScheduledExecutorService loop) {
        this.loop = loop;
    }

    /** Adds a call, unless its deadline could pass before it would leave. */
    void add(Call<?, ?> call, long remainingNanos) {
        if (remainingNanos < HedgePolicy.MIN_DELAY_NANOS) {
            call.monitor();
            return;
        }

        if (calls.isEmpty()) {
            scheduleSweep();
        }
        calls.add(call);
    }

    /** Lets all calls leave, so that the cluster knows them. */
    void releaseAll() {
        seen = calls.size();
        sweep();
    }

    private void sweep() {
        for (; seen > 0; seen--) {
            calls.remove().monitor();
        }

        seen = calls.size();
        if (seen > 0) {
            scheduleSweep();
        }
    }

    private void scheduleSweep() {
        var _ = loop.schedule(this::sweep, SWEEP_NANOS, NANOSECONDS);
    }
}
