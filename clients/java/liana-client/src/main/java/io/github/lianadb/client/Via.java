package io.github.lianadb.client;

import java.util.List;
import org.jspecify.annotations.NullMarked;

/**
 * Selects the neighbors whose lists {@link Liana#listEdgesVia} merges.
 *
 * @param kind the list that leads to the neighbors
 * @param limit the maximum number of neighbors, or 0 for 10,000; those with the newest edges are used
 * @param extraTypes up to 3 further edge types whose lists are merged, with the same direction and filters
 */
@NullMarked
public record Via(ListKind kind, int limit, List<String> extraTypes) {
    public Via {
        extraTypes = List.copyOf(extraTypes);
    }

    public static Via of(ListKind kind) {
        return new Via(kind, 0, List.of());
    }

    public Via withLimit(int limit) {
        return new Via(kind, limit, extraTypes);
    }

    public Via withExtraTypes(String... extraTypes) {
        return new Via(kind, limit, List.of(extraTypes));
    }

    io.github.lianadb.liana.v1.Via toProto() {
        return io.github.lianadb.liana.v1.Via.newBuilder().setType(kind.type()).setDirection(kind.direction())
                .setNeighborType(kind.neighborType()).setLabel(kind.label()).setLimit(limit)
                .addAllExtraTypes(extraTypes).build();
    }
}
