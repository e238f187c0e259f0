package io.github.lianadb.client;

import io.github.lianadb.client.LianaException.Code;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * Bounds the calls that pile up during an outage. Its state belongs to the I/O thread.
 *
 * <p>The client is stalled if calls have been pending for a second and none has had a conclusive answer. It then
 * rejects the calls above its limit. It never ends a call that it has begun to send.
 *
 * <p>A busy web server runs out of threads in less than a second. A call that holds a thread is therefore never sent
 * above the limit. It waits in a queue, from which a stall can still reject it.
 */
final class CallLimit {
    private static final int DEFAULT_MAX_CALLS = 1000;
    /** It leaves Tomcat 72 of its 200 threads, and lets 50 calls per second wait for 2.5 s during an election. */
    private static final int DEFAULT_MAX_THREADS = 128;

    private final int maxCalls;
    private final int maxThreads;
    private final Set<Call<?, ?>> queue = new LinkedHashSet<>();
    private int begun; // the calls that have begun and not yet ended
    private int threads; // the calls that have begun and hold a thread
    private int unansweredTicks;

    /** A limit of 0 selects the defaults. */
    CallLimit(int maxWaitingCalls) {
        maxCalls = maxWaitingCalls != 0 ? maxWaitingCalls : DEFAULT_MAX_CALLS;
        maxThreads = maxWaitingCalls != 0 ? maxWaitingCalls : DEFAULT_MAX_THREADS;
    }

    void tick() {
        unansweredTicks = begun == 0 ? 0 : unansweredTicks + 1;
        if (stalled()) {
            List.copyOf(queue).forEach(call -> call.abort(tooManyCalls(maxThreads)));
        }
    }

    private boolean stalled() {
        return unansweredTicks >= Cluster.TICKS_PER_SECOND;
    }

    /** Records a result that a retry would not change. */
    void answered() {
        unansweredTicks = 0;
    }

    /** Begins, queues or aborts a new call. In each case, the call must leave when it ends. */
    void enter(Call<?, ?> call) {
        if (stalled() && begun >= maxCalls) {
            call.abort(tooManyCalls(maxCalls));
        } else if (!call.holdsThread || threads < maxThreads) {
            begin(call);
        } else if (stalled()) {
            call.abort(tooManyCalls(maxThreads));
        } else {
            queue.add(call);
        }
    }

    void leave(Call<?, ?> call) {
        if (!call.begun) {
            queue.remove(call);
            return;
        }

        begun--;
        if (!call.holdsThread) {
            return;
        }

        threads--;
        if (!queue.isEmpty()) {
            Call<?, ?> next = queue.iterator().next();
            queue.remove(next);
            begin(next);
        }
    }

    private void begin(Call<?, ?> call) {
        call.begun = true;
        begun++;
        if (call.holdsThread) {
            threads++;
        }
        call.begin();
    }

    private static LianaException tooManyCalls(int limit) {
        String text = "the cluster is not answering, and the limit of " + limit
                + " waiting calls is reached; try again later, or raise maxWaitingCalls";
        Map<String, String> metadata = Map.of("limit", Integer.toString(limit));
        return LianaException.of(Code.UNAVAILABLE, "TOO_MANY_WAITING_CALLS", text, metadata);
    }
}
