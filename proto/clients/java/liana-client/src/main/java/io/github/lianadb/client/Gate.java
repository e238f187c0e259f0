package io.github.lianadb.client;

import io.github.lianadb.client.LianaException.Code;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/**
 * Lets calls wait together during an outage, and limits their number. Its state belongs to the I/O thread.
 *
 * <p>The client is stalled if no pending call has had a conclusive answer for a second, or if it has failed to connect
 * to every node. Calls that must retry then park here. They take turns as the scout that tries again, and any
 * conclusive answer releases them all. A new call still makes its first attempt, so a shard that is down does not
 * block the calls to other shards. If no node is healthy either, only one new call per tick does so.
 *
 * <p>A stalled client rejects the new calls that exceed its limit. That is too late for calls that hold a thread,
 * because a busy web server runs out of threads in less than a second. The gate therefore also ends such calls after
 * they have started, the newest first, once it has evidence that they are not merely slow.
 */
final class Gate {
    private static final int DEFAULT_MAX_CALLS = 1000;
    /** It leaves Tomcat 72 of its 200 threads, and lets 50 calls per second wait for 2.5 s during an election. */
    static final int DEFAULT_MAX_THREADS = 128;
    /** After this time without any response, not even to a health check, the cluster counts as silent. */
    private static final int SILENT_TICKS = 3;
    /** While nodes respond, calls count as stuck if they are this old and no slow call has ended in that time. */
    private static final int STUCK_TICKS = 2 * Cluster.TICKS_PER_SECOND;
    /** After this much silence, only one thread waits by default, because the caller's pool may be small. */
    private static final int DOWN_TICKS = 5 * Cluster.TICKS_PER_SECOND;
    private static final int SCOUT_MILLIS = 50;
    private static final long SCOUT_NANOS_LEFT = 1_000_000_000;

    private final ScheduledExecutorService loop;
    private final int maxWaitingCalls; // It is 0 if the defaults apply.
    private final BooleanSupplier disconnected;
    private final Set<Call<?, ?>> parked = new LinkedHashSet<>();
    private final Set<Call<?, ?>> threads = new LinkedHashSet<>(); // the calls that hold a thread, oldest first
    private int pending;
    private long ticks;
    private long lastSlowAnswerTick;
    private int silentTicks;
    private boolean everResponded;
    private int unansweredTicks;
    private int ticksSinceEntry;
    private boolean passUsed; // A new call was sent in this tick although no node was healthy.
    private boolean scoutScheduled;

    Gate(ScheduledExecutorService loop, int maxWaitingCalls, BooleanSupplier disconnected) {
        this.loop = loop;
        this.maxWaitingCalls = maxWaitingCalls;
        this.disconnected = disconnected;
    }

    /** Takes whether any node has responded to a call or a health check since the last tick. */
    void tick(boolean responding) {
        ticks++;
        unansweredTicks = pending == 0 ? 0 : unansweredTicks + 1;
        ticksSinceEntry++;
        passUsed = false;

        everResponded |= responding;
        if (responding) {
            silentTicks = 0;
        } else if (!threads.isEmpty()) {
            silentTicks++;
        }
        shed();
    }

    boolean stalled() {
        return unansweredTicks >= Cluster.TICKS_PER_SECOND || disconnected.getAsBoolean();
    }

    /** Reports whether threads are waiting without a sign of life, so that health checks must show if there is any. */
    boolean needsHealthChecks() {
        return silentTicks > 0 && !threads.isEmpty();
    }

    /** A new client gets more time, because its first connection has to load classes and verify certificates. */
    private boolean silent() {
        return silentTicks >= SILENT_TICKS && (everResponded || ticks >= STUCK_TICKS);
    }

    private int maxCalls() {
        return maxWaitingCalls != 0 ? maxWaitingCalls : DEFAULT_MAX_CALLS;
    }

    private int maxThreads() {
        if (maxWaitingCalls != 0) {
            return maxWaitingCalls;
        }
        return silentTicks >= DOWN_TICKS ? 1 : DEFAULT_MAX_THREADS;
    }

    /** Ends the calls that hold a thread in excess of the limit, unless they may just be slow. */
    private void shed() {
        int limit = maxThreads();
        boolean silent = silent();
        if (threads.size() <= limit || !silent && ticks - lastSlowAnswerTick < STUCK_TICKS) {
            return;
        }

        int minAge = silent ? SILENT_TICKS : STUCK_TICKS;
        List<Call<?, ?>> calls = List.copyOf(threads);
        for (int i = calls.size() - 1; i >= 0 && threads.size() > limit; i--) {
            if (ticks - calls.get(i).entryTick >= minAge) {
                calls.get(i).abort(tooManyCalls(limit));
            }
        }
    }

    /** Counts a new call, or aborts it and returns false. A call that has entered must leave. */
    boolean enter(Call<?, ?> call) {
        // An occasional call may exceed the limit. Otherwise the calls to one shard could lock out all others.
        boolean exempt = ticksSinceEntry >= 2 * Cluster.TICKS_PER_SECOND && !disconnected.getAsBoolean();
        if (call.holdsThread && threads.size() >= maxThreads() && (silent() || stalled()) && !exempt) {
            call.abort(tooManyCalls(maxThreads()));
            return false;
        }
        if (pending >= maxCalls() && stalled() && !exempt) {
            call.abort(tooManyCalls(maxCalls()));
            return false;
        }

        pending++;
        ticksSinceEntry = 0;
        call.entryTick = ticks;
        if (call.holdsThread) {
            threads.add(call);
        }
        return true;
    }

    private static LianaException tooManyCalls(int limit) {
        String text = "the cluster is not answering, and the limit of " + limit
                + " waiting calls is reached; try again later, or raise maxWaitingCalls";
        Map<String, String> metadata = Map.of("limit", Integer.toString(limit));
        return LianaException.of(Code.UNAVAILABLE, LianaException.TOO_MANY_WAITING_CALLS, text, metadata);
    }

    /** Reports whether a new call may be sent although no node is healthy. */
    boolean takePass() {
        boolean available = !passUsed;
        passUsed = true;
        return available;
    }

    void leave(Call<?, ?> call) {
        pending--;
        parked.remove(call);
        threads.remove(call);
    }

    void park(Call<?, ?> call) {
        parked.add(call);
        scheduleScout();
    }

    boolean isParked(Task call) {
        return parked.contains(call);
    }

    /** Records the conclusive answer to a call, and retries all parked calls. */
    void open(Call<?, ?> answered) {
        unansweredTicks = 0;
        silentTicks = 0;
        if (ticks - answered.entryTick >= STUCK_TICKS / 2) {
            lastSlowAnswerTick = ticks; // A fast answer proves nothing about the calls to another shard.
        }

        if (!parked.isEmpty()) {
            List<Call<?, ?>> released = List.copyOf(parked);
            parked.clear();
            released.forEach(Call::attempt);
        }
    }

    private void scheduleScout() {
        if (!scoutScheduled) {
            scoutScheduled = true;
            int delay = ThreadLocalRandom.current().nextInt(SCOUT_MILLIS, 2 * SCOUT_MILLIS);
            loop.schedule(this::sendScout, delay, TimeUnit.MILLISECONDS);
        }
    }

    /** Prefers the call that has been parked longest, but not one that could expire before its answer arrives. */
    private Call<?, ?> chooseScout() {
        Call<?, ?> scout = null;
        for (Call<?, ?> call : parked) {
            scout = call;
            if (call.remainingNanos() >= SCOUT_NANOS_LEFT) {
                break;
            }
        }
        return scout;
    }

    /** It does not wait for the previous scout, which may be stuck on a paused node. */
    private void sendScout() {
        scoutScheduled = false;
        if (!parked.isEmpty()) {
            Call<?, ?> scout = chooseScout();
            parked.remove(scout);
            scout.attempt();
            scheduleScout();
        }
    }
}
