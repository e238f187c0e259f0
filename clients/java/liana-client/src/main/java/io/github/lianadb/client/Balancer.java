package io.github.lianadb.client;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.function.Predicate;

/**
 * Chooses among the nodes. Its state belongs to the I/O thread, and times are values of {@link System#nanoTime}.
 *
 * <p>A node serves a streak of reads, so concurrent reads share a frame however many nodes there are. The next streak
 * goes to the node that has been sent the least work. That includes writes, so a leader gets fewer reads.
 */
final class Balancer<N extends Balancer.Member> {
    /** A streak ends after this many calls or after STREAK_NANOS. No call waits for a streak to end. */
    private static final int STREAK_CALLS = 32;
    private static final long STREAK_NANOS = 100_000_000;
    /** This is about how much more a write costs its leader than a follower, measured in reads. */
    private static final int LEADER_WRITE_LOAD = 3;
    /** This limits how long a node goes without reads after a burst of writes. */
    private static final int MAX_LOAD = 4 * STREAK_CALLS;
    private static final long AVOID_NANOS = 500_000_000;

    /** What the balancer knows about a node. */
    static class Member {
        int load; // the work sent to this node beyond that of the least loaded one, in reads
        long avoidUntil = System.nanoTime();
    }

    private final List<N> nodes;
    private N streak;
    private int streakLeft;
    private long streakEnd;
    private int next;

    /** The caller may change the list later. A node that it removes must no longer be usable. */
    Balancer(List<N> nodes) {
        this.nodes = nodes;
    }

    /** Returns a usable node, or null. It returns except only if no other node is usable. */
    N pick(boolean read, Predicate<N> usable, N except, long now) {
        boolean streakOpen = streak != null && streakLeft > 0 && now - streakEnd < 0;
        if (!streakOpen || streak == except || !usable.test(streak)) {
            List<N> candidates = candidates(usable, except, now);
            if (candidates.isEmpty()) {
                return except != null && usable.test(except) ? except : null;
            }
            if (!read) { // Writes rotate, so that one of them soon finds the leader.
                next = (next + 1) % candidates.size();
                return candidates.get(next);
            }
            startStreak(candidates, now);
        }
        streakLeft--;
        streak.load++;
        return streak;
    }

    void countWrite(N leader) {
        leader.load = Math.min(leader.load + LEADER_WRITE_LOAD, MAX_LOAD);
    }

    /** Keeps calls away from a slow node for a while. */
    void avoid(N node, long now) {
        node.avoidUntil = now + AVOID_NANOS;
        if (streak == node) {
            streak = null;
        }
    }

    private void startStreak(List<N> candidates, long now) {
        streak = Collections.min(candidates, Comparator.comparingInt(node -> node.load));
        streakLeft = STREAK_CALLS;
        streakEnd = now + STREAK_NANOS;
        int least = streak.load;
        for (N node : nodes) {
            node.load = Math.max(node.load - least, 0); // An avoided node does not have to catch up.
        }
    }

    private List<N> candidates(Predicate<N> usable, N except, long now) {
        var all = new ArrayList<N>();
        var fast = new ArrayList<N>();
        for (N node : nodes) {
            if (node != except && usable.test(node)) {
                all.add(node);
                if (now - node.avoidUntil >= 0) {
                    fast.add(node);
                }
            }
        }
        // If most nodes are slow, the others could not take their load.
        return 2 * fast.size() < all.size() ? all : fast;
    }
}
