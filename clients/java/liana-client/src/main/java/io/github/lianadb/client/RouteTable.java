package io.github.lianadb.client;

import com.google.protobuf.Message;
import io.github.lianadb.liana.v1.AddEdgeRequest;
import io.github.lianadb.liana.v1.DeleteEdgeRequest;
import io.github.lianadb.liana.v1.Edge;
import io.github.lianadb.liana.v1.ToggleEdgeRequest;
import io.github.lianadb.liana.v1.UpdateEdgeRequest;
import io.github.lianadb.liana.v1.WriteHint;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * Remembers which nodes have sent a hint for which slots. See "Write hints" in clients/README.md. Its
 * state belongs to the I/O thread.
 */
final class RouteTable {
    private static final int SLOT_BITS = 12;
    private static final Slots ALL_SLOTS = new Slots(0, (1 << SLOT_BITS) - 1);

    /** An inclusive range. */
    private record Slots(int first, int last) {
        boolean contains(Slots other) {
            return first <= other.first && other.last <= last;
        }

        boolean overlaps(Slots other) {
            return first <= other.last && other.first <= last;
        }
    }

    private record Route(Slots slots, Node node) {}

    private final List<Route> routes = new ArrayList<>(); // They are disjoint.
    private final Map<String, Long> seeds = new HashMap<>(); // by edge type

    /** Returns the node that leads the shard of a write, or null if that is unknown. */
    Node leader(Message request) {
        return leader(slotsOf(request));
    }

    /** Records the hint with which a node responded to a write. */
    void learn(Message request, Node node, WriteHint hint) {
        var slots = new Slots(hint.getFirstSlot(), hint.getLastSlot());
        Edge edge = edgeOf(request);
        if (edge != null && !slots.contains(ALL_SLOTS)) {
            seeds.put(edge.getType(), hint.getSeed());
        }
        if (leader(slots) != node) {
            routes.removeIf(route -> route.slots.overlaps(slots));
            routes.add(new Route(slots, node));
        }
    }

    /** Drops the route of a write if it leads to this node, which has failed or has sent no hint. */
    void forget(Message request, Node node) {
        Slots slots = slotsOf(request);
        routes.removeIf(route -> route.node == node && route.slots.contains(slots));
    }

    private Node leader(Slots slots) {
        for (Route route : routes) {
            if (route.slots.contains(slots)) {
                return route.node;
            }
        }
        return null;
    }

    /** Returns the slot of a write, or all slots if it is unknown. */
    private Slots slotsOf(Message request) {
        Edge edge = edgeOf(request);
        Long seed = edge == null ? null : seeds.get(edge.getType());
        if (seed == null) {
            return ALL_SLOTS;
        }
        long x;
        try {
            x = Long.parseUnsignedLong(edge.getSrc().getId()) + seed;
        } catch (NumberFormatException e) {
            return ALL_SLOTS; // The server reports the invalid ID.
        }
        x = (x ^ x >>> 30) * 0xbf58476d1ce4e5b9L;
        x = (x ^ x >>> 27) * 0x94d049bb133111ebL;
        int slot = (int) (x >>> (Long.SIZE - SLOT_BITS));
        return new Slots(slot, slot);
    }

    /** Returns an edge with the type and source of a request that writes a single edge, and otherwise null. */
    private static Edge edgeOf(Message request) {
        if (request instanceof AddEdgeRequest add) {
            return add.getEdge();
        } else if (request instanceof UpdateEdgeRequest update) {
            return update.getEdge();
        } else if (request instanceof ToggleEdgeRequest toggle) {
            return toggle.getEdge();
        } else if (request instanceof DeleteEdgeRequest delete) {
            return Edge.newBuilder().setType(delete.getType()).setSrc(delete.getSrc()).build();
        }
        return null;
    }
}
