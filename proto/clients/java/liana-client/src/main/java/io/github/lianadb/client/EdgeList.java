package io.github.lianadb.client;

import io.github.lianadb.liana.v1.Order;
import io.github.lianadb.liana.v1.Window;
import java.time.Instant;

/**
 * Selects edges of one vertex. Start with {@link Vertex#in} or {@link Vertex#out}.
 *
 * @param since the inclusive lower bound of the edges' times, or null
 * @param until the exclusive upper bound, or null
 */
public record EdgeList(Vertex vertex, ListKind kind, Order order, Instant since, Instant until) {
    public EdgeList withLabel(String label) {
        return new EdgeList(vertex, kind.withLabel(label), order, since, until);
    }

    public EdgeList withNeighborType(String neighborType) {
        return new EdgeList(vertex, kind.withNeighborType(neighborType), order, since, until);
    }

    public EdgeList withOrder(Order order) {
        return new EdgeList(vertex, kind, order, since, until);
    }

    /** Restricts the edges to a time range. Either bound may be null. */
    public EdgeList between(Instant since, Instant until) {
        return new EdgeList(vertex, kind, order, since, until);
    }

    Window window() {
        // An Instant cannot have the wrong unit, which is what the server's check of early times detects.
        var window = Window.newBuilder().setAllow1970(since != null || until != null);
        if (since != null) {
            window.setSince(Protos.micros(since));
        }
        if (until != null) {
            window.setUntil(Protos.micros(until));
        }
        return window.build();
    }
}
