package io.github.lianadb.client;

import java.util.concurrent.ThreadLocalRandom;

/** A call or a watch. The cluster invokes these methods on its I/O thread. */
interface Task {
    void start();

    /** Makes an attempt. The cluster calls it for a task that was waiting for a node. */
    void attempt();

    /** Checks whether the current attempt is stuck. It must not end any other task. */
    void tick();

    /** Ends the task early. If the cluster has stopped, it may be called on another thread instead of start. */
    void abort(LianaException cause);

    /** Returns the delay before a retry. It stays below half a second, so a call ends soon after an election. */
    static long backoffNanos(int retries, LianaException cause) {
        long delay = 10_000_000L << Math.min(retries, 5);
        switch (cause.reason()) {
            case "STOPPING", "REPLICA_BEHIND", "SHARD_FAILED", "SHARD_DOWN" -> { } // Another node may serve it now.
            default -> delay = Math.max(delay, cause.retryAfter().toNanos());
        }
        return delay + ThreadLocalRandom.current().nextLong(delay / 2);
    }
}
