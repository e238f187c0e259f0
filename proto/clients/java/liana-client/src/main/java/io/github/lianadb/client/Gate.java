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
 */
final class Gate {
    private static final int SCOUT_MILLIS = 50;
    private static final long SCOUT_NANOS_LEFT = 1_000_000_000;

    private final ScheduledExecutorService loop;
    private final int maxWaitingCalls;
    private final BooleanSupplier disconnected;
    private final Set<Call<?, ?>> parked = new LinkedHashSet<>();
    private int pending;
    private int unansweredTicks;
    private int ticksSinceEntry;
    private boolean passUsed; // A new call was sent in this tick although no node was healthy.
    private boolean scoutScheduled;

    Gate(ScheduledExecutorService loop, int maxWaitingCalls, BooleanSupplier disconnected) {
        this.loop = loop;
        this.maxWaitingCalls = maxWaitingCalls;
        this.disconnected = disconnected;
    }

    void tick() {
        unansweredTicks = pending == 0 ? 0 : unansweredTicks + 1;
        ticksSinceEntry++;
        passUsed = false;
    }

    boolean stalled() {
        return unansweredTicks >= Cluster.TICKS_PER_SECOND || disconnected.getAsBoolean();
    }

    /** Counts a new call, or aborts it and returns false. A call that has entered must leave. */
    boolean enter(Call<?, ?> call) {
        // An occasional call may exceed the limit. Otherwise the calls to one shard could lock out all others.
        boolean exempt = ticksSinceEntry >= 2 * Cluster.TICKS_PER_SECOND && !disconnected.getAsBoolean();
        if (pending >= maxWaitingCalls && stalled() && !exempt) {
            String text = "the cluster is not answering, and the limit of " + maxWaitingCalls
                    + " waiting calls is reached; try again later, or raise maxWaitingCalls";
            Map<String, String> metadata = Map.of("limit", Integer.toString(maxWaitingCalls));
            call.abort(LianaException.of(Code.UNAVAILABLE, "TOO_MANY_WAITING_CALLS", text, metadata));
            return false;
        }
        pending++;
        ticksSinceEntry = 0;
        return true;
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
    }

    void park(Call<?, ?> call) {
        parked.add(call);
        scheduleScout();
    }

    boolean isParked(Task call) {
        return parked.contains(call);
    }

    /** Records a conclusive answer, and retries all parked calls. */
    void open() {
        unansweredTicks = 0;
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
