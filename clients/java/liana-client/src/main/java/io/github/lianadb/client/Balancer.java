package io.github.lianadb.client;

import com.google.protobuf.Message;
import io.github.lianadb.liana.v1.Announcement;
import io.github.lianadb.liana.v1.GetEdgeRequest;
import io.github.lianadb.liana.v1.GetVerticesRequest;
import io.github.lianadb.liana.v1.HasEdgeRequest;
import io.github.lianadb.liana.v1.ListEdgesRequest;
import io.github.lianadb.liana.v1.SlotRange;
import io.github.lianadb.liana.v1.VertexTypeHash;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Predicate;

/**
 * Chooses among the nodes. Its state belongs to the I/O thread, and times are values of {@link System#nanoTime}.
 *
 * <p>A node serves a streak of reads, so concurrent reads share a frame however many nodes there are. The next streak
 * goes to the node that has been sent the least work. That includes writes, so a leader gets fewer reads.
 *
 * <p>Each read is balanced within a group: the replicas of the vertex whose lists it reads, or else all nodes. See
 * "Routing reads" in clients/README.md.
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
        long load; // the work sent to this node, in reads; only differences between nodes matter
        long avoidUntil = System.nanoTime();
        Announcement announcement; // the latest one, or null

        /** Reports whether one of the announced ranges contains the slots from first to last. */
        final boolean announces(int first, int last) {
            if (announcement == null) {
                return false;
            }
            for (SlotRange range : announcement.getSlotsList()) {
                if (range.getFirst() <= first && last <= range.getLast()) {
                    return true;
                }
            }
            return false;
        }
    }

    private final Group all;
    /** The hash function of each vertex type. It is empty if any node is as good as another. */
    private final Map<String, SlotHash> hashes = new HashMap<>();
    /** Slots with the same nodes share a group, and thus a streak. A slot gets its group when a read needs it. */
    private final Map<List<N>, Group> groupsByNodes = new HashMap<>();
    private final Map<Integer, Group> groupsBySlot = new HashMap<>();
    private int next;

    /** The caller may change the list later, and must then call regroup. A removed node must no longer be usable. */
    Balancer(List<N> nodes) {
        all = new Group(nodes);
    }

    /** Returns a usable node, or null. It returns except only if no other is usable. The owner may be null. */
    N pick(Vertex listOwner, boolean read, Predicate<N> usable, N except, long now) {
        // A call leaves the replicas only if none other than except is usable. A wrong announcement thus cannot tie
        // it to a node that keeps failing.
        Group group = replicasOf(listOwner);
        if (group == null || !group.hasReplica(usable, except)) {
            group = all;
        }

        if (!group.canJoinStreak(usable, except, now)) {
            List<N> candidates = group.candidates(usable, except, now);
            if (candidates.isEmpty()) {
                return except != null && usable.test(except) ? except : null;
            }
            if (!read) { // Writes rotate, so that one of them soon finds the leader.
                next = (next + 1) % candidates.size();
                return candidates.get(next);
            }
            group.startStreak(candidates, now);
        }
        return group.joinStreak();
    }

    void countWrite(N leader) {
        leader.load += LEADER_WRITE_LOAD;
    }

    /** Keeps calls away from a slow node for a while. */
    void avoid(N node, long now) {
        node.avoidUntil = now + AVOID_NANOS;
        all.endStreakOf(node);
        groupsByNodes.values().forEach(group -> group.endStreakOf(node));
    }

    /** Records which slots a node serves. */
    void setAnnouncement(N node, Announcement announcement) {
        if (!announcement.equals(node.announcement)) { // Each new stream repeats the announcement.
            node.announcement = announcement;
            regroup();
        }
    }

    /** Reports whether the choice of a node depends on slots. */
    boolean routesReads() {
        return !hashes.isEmpty();
    }

    /** Forgets the groups, because the nodes or their announcements have changed. */
    void regroup() {
        hashes.clear();
        groupsByNodes.clear();
        groupsBySlot.clear();

        List<N> announcers = all.nodes.stream().filter(node -> node.announcement != null).toList();
        if (all.nodes.size() < 2 || announcers.stream().allMatch(node -> node.announces(0, SlotHash.LAST_SLOT))) {
            return;
        }
        for (N node : announcers) {
            for (VertexTypeHash type : node.announcement.getVertexTypesList()) {
                hashes.put(type.getName(), new SlotHash(type.getSeed(), type.getStringIds()));
            }
        }
    }

    /** Returns the nodes that store the lists of a vertex, or null if it has no known slot. */
    private Group replicasOf(Vertex owner) {
        SlotHash hash = owner == null || !routesReads() ? null : hashes.get(owner.type());
        int slot = hash == null ? SlotHash.NO_SLOT : hash.slot(owner.id());
        return slot == SlotHash.NO_SLOT ? null : groupsBySlot.computeIfAbsent(slot, this::groupOf);
    }

    /** A node without an announcement belongs to every group. It may be a gateway, which must keep its share. */
    private Group groupOf(int slot) {
        List<N> nodes = all.nodes.stream().filter(n -> n.announcement == null || n.announces(slot, slot)).toList();
        return nodes.size() == all.nodes.size() ? all : groupsByNodes.computeIfAbsent(nodes, Group::new);
    }

    /** Returns the vertex whose lists a request reads, or null if there is no single such vertex. */
    static Vertex listOwner(Message request) {
        return switch (request) {
            case GetVerticesRequest page when page.hasViewer() -> Vertex.fromProto(page.getViewer());
            case ListEdgesRequest list -> Vertex.fromProto(list.getVertex());
            case HasEdgeRequest has -> Vertex.fromProto(has.getSrc());
            case GetEdgeRequest get -> Vertex.fromProto(get.getSrc());
            default -> null;
        };
    }

    /** A set of nodes that are equally good for some calls. */
    private final class Group {
        final List<N> nodes;
        private N streak;
        private int streakLeft;
        private long streakEnd;

        Group(List<N> nodes) {
            this.nodes = nodes;
        }

        boolean hasReplica(Predicate<N> usable, N except) {
            for (N node : nodes) {
                if (node != except && node.announcement != null && usable.test(node)) {
                    return true;
                }
            }
            return false;
        }

        boolean canJoinStreak(Predicate<N> usable, N except, long now) {
            return streak != null && streak != except && streakLeft > 0 && now - streakEnd < 0 && usable.test(streak);
        }

        N joinStreak() {
            streakLeft--;
            streak.load++;
            return streak;
        }

        void startStreak(List<N> candidates, long now) {
            streak = Collections.min(candidates, Comparator.comparingLong(node -> node.load));
            streakLeft = STREAK_CALLS;
            streakEnd = now + STREAK_NANOS;

            // An avoided node does not have to catch up. The loads are not reduced to start at zero, because a
            // node's other groups compare them too.
            long least = streak.load;
            for (N node : nodes) {
                node.load = Math.min(Math.max(node.load, least), least + MAX_LOAD);
            }
        }

        void endStreakOf(N node) {
            if (streak == node) {
                streak = null;
            }
        }

        List<N> candidates(Predicate<N> usable, N except, long now) {
            var others = new ArrayList<N>();
            var fast = new ArrayList<N>();
            for (N node : nodes) {
                if (node != except && usable.test(node)) {
                    others.add(node);
                    if (now - node.avoidUntil >= 0) {
                        fast.add(node);
                    }
                }
            }
            // If most nodes are slow, the others could not take their load.
            return 2 * fast.size() < others.size() ? others : fast;
        }
    }
}
