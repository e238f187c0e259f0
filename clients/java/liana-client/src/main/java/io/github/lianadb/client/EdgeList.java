package io.github.lianadb.client;

import io.github.lianadb.liana.v1.Window;
import java.time.Instant;

/**
 * Selects edges of one vertex. Start with {@link Vertex#in} or {@link Vertex#out}.
 *
 * @param since the inclusive lower bound of the edges' times, or null
 * @param until the exclusive upper bound, or null
 * @param skip the number of edges to skip before the first page
 * @param omitDetails whether pages leave out the properties, labels and expiry of the edges
 * @param includeHidden whether pages also have the edges that {@link Liana#hideVertex} has hidden
 */
public record EdgeList(Vertex vertex, ListKind kind, Order order, Instant since, Instant until, long skip,
        boolean omitDetails, boolean includeHidden) {
    /** Selects only visible edges. */
    public EdgeList(Vertex vertex, ListKind kind, Order order, Instant since, Instant until, long skip,
            boolean omitDetails) {
        this(vertex, kind, order, since, until, skip, omitDetails, false);
    }

    public EdgeList withLabel(String label) {
        return new EdgeList(vertex, kind.withLabel(label), order, since, until, skip, omitDetails, includeHidden);
    }

    public EdgeList withNeighborType(String neighborType) {
        return new EdgeList(vertex, kind.withNeighborType(neighborType), order, since, until, skip, omitDetails,
                includeHidden);
    }

    public EdgeList withOrder(Order order) {
        return new EdgeList(vertex, kind, order, since, until, skip, omitDetails, includeHidden);
    }

    /** Restricts the edges to a time range. Either bound may be null. */
    public EdgeList between(Instant since, Instant until) {
        return new EdgeList(vertex, kind, order, since, until, skip, omitDetails, includeHidden);
    }

    /** Skips edges before the first page, as for a numbered page. Counts ignore it, as they ignore the order. */
    public EdgeList withSkip(long skip) {
        if (skip < 0) {
            throw LianaException.invalid("skip", "must not be negative, but is " + skip);
        }
        return new EdgeList(vertex, kind, order, since, until, skip, omitDetails, includeHidden);
    }

    /** Leaves the properties, labels and expiry of the edges out of pages, which is faster. Other calls ignore it. */
    public EdgeList withoutDetails() {
        return new EdgeList(vertex, kind, order, since, until, skip, true, includeHidden);
    }

    /**
     * Also lists hidden edges. One that is incoming or symmetric may lack its properties, labels and expiry. It
     * cannot be combined with a label, and only {@link Liana#listEdges} and {@link Liana#edges} accept it.
     */
    public EdgeList withHidden() {
        return new EdgeList(vertex, kind, order, since, until, skip, omitDetails, true);
    }

    Window window() {
        return Protos.window(since, until);
    }

    /** Converts an operand of a set operation. */
    io.github.lianadb.liana.v1.EdgeList toProto() {
        Protos.reject(!kind.label().isEmpty(), "label", "a set operation");
        Protos.reject(skip != 0, "skip", "a set operation");
        Protos.reject(includeHidden, "include_hidden", "a set operation");
        Protos.reject(order != Order.NEWEST_FIRST, "order", "a set operation");
        return io.github.lianadb.liana.v1.EdgeList.newBuilder().setVertex(vertex.toProto()).setType(kind.type())
                .setDirection(kind.direction()).setNeighborType(kind.neighborType()).setWindow(window()).build();
    }
}
