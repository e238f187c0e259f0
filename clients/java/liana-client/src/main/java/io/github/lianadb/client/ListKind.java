package io.github.lianadb.client;

import io.github.lianadb.liana.v1.Direction;

/**
 * Describes an edge list without naming a vertex, such as "incoming likes".
 *
 * @param neighborType if not empty, selects only the edges whose other vertex has this type
 * @param label if not empty, selects only the edges that have this label
 */
public record ListKind(String type, boolean incoming, String neighborType, String label) {
    public static ListKind out(String edgeType) {
        return new ListKind(edgeType, false, "", "");
    }

    public static ListKind in(String edgeType) {
        return new ListKind(edgeType, true, "", "");
    }

    public ListKind withNeighborType(String neighborType) {
        return new ListKind(type, incoming, neighborType, label);
    }

    public ListKind withLabel(String label) {
        return new ListKind(type, incoming, neighborType, label);
    }

    /** Selects the list of this kind that belongs to a vertex, newest edge first. */
    public EdgeList of(Vertex vertex) {
        return new EdgeList(vertex, this, Order.NEWEST_FIRST, null, null, 0, false);
    }

    Direction direction() {
        return incoming ? Direction.IN : Direction.OUT;
    }

    io.github.lianadb.liana.v1.ListKind toProto() {
        return io.github.lianadb.liana.v1.ListKind.newBuilder().setType(type).setDirection(direction())
                .setNeighborType(neighborType).setLabel(label).build();
    }
}
