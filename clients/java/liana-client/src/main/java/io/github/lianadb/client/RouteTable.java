package io.github.lianadb.client;

import com.google.protobuf.Message;
import io.github.lianadb.liana.v1.AddEdgeRequest;
import io.github.lianadb.liana.v1.DeleteEdgeRequest;
import io.github.lianadb.liana.v1.Edge;
import io.github.lianadb.liana.v1.IncrByRequest;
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
    private static final Slots ALL_SLOTS = new Slots(0, SlotHash.LAST_SLOT);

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

    /** Names writes whose slots have the same hash function. The type is a counter's vertex type or an edge type. */
    private record Kind(boolean counter, String type) {}

    /** Holds the ID that determines the slot of a write. The methods take null for a write that has none. */
    record Source(Kind kind, String id) {}

    private final List<Route> routes = new ArrayList<>(); // They are disjoint.
    private final Map<Kind, SlotHash> hashes = new HashMap<>();

    /** Returns the node that leads the shard of a write, or null if that is unknown. */
    Node leader(Source source) {
        return leader(slotsOf(source));
    }

    /** Records the hint with which a node responded to a write. */
    void learn(Source source, Node node, WriteHint hint) {
        var slots = new Slots(hint.getFirstSlot(), hint.getLastSlot());
        if (source != null && !slots.contains(ALL_SLOTS)) {
            hashes.put(source.kind, new SlotHash(hint.getSeed(), hint.getStringIds()));
        }
        if (leader(slots) != node) {
            routes.removeIf(route -> route.slots.overlaps(slots));
            routes.add(new Route(slots, node));
        }
    }

    /** Drops the route of a write if it leads to this node, which has failed or has sent no hint. */
    void forget(Source source, Node node) {
        Slots slots = slotsOf(source);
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
    private Slots slotsOf(Source source) {
        SlotHash hash = source == null ? null : hashes.get(source.kind);
        int slot = hash == null ? SlotHash.NO_SLOT : hash.slot(source.id);
        return slot == SlotHash.NO_SLOT ? ALL_SLOTS : new Slots(slot, slot);
    }

    /** Returns the source of a request that writes a single edge or increments a metric, and otherwise null. */
    static Source sourceOf(Message request) {
        return switch (request) {
            case AddEdgeRequest add -> sourceOf(add.getEdge());
            case UpdateEdgeRequest update -> sourceOf(update.getEdge());
            case ToggleEdgeRequest toggle -> sourceOf(toggle.getEdge());
            case DeleteEdgeRequest delete -> new Source(new Kind(false, delete.getType()), delete.getSrc().getId());
            case IncrByRequest incr when incr.getIncrement().getCounter().hasVertex() -> {
                var vertex = incr.getIncrement().getCounter().getVertex();
                yield new Source(new Kind(true, vertex.getType()), vertex.getId());
            }
            default -> null;
        };
    }

    private static Source sourceOf(Edge edge) {
        return new Source(new Kind(false, edge.getType()), edge.getSrc().getId());
    }
}
