package io.github.lianadb.client;

import java.time.Instant;

/** Selects the edges that one hop of a {@link Traversal} follows. It is immutable. */
public final class Step {
    final io.github.lianadb.liana.v1.Step request;

    private Step(io.github.lianadb.liana.v1.Step.Builder request) {
        this.request = request.build();
    }

    /** Follows the lists of a kind, which cannot select a label. */
    public static Step of(ListKind kind) {
        Protos.reject(!kind.label().isEmpty(), "label", "a traversal");
        return new Step(io.github.lianadb.liana.v1.Step.newBuilder().setType(kind.type())
                .setDirection(kind.direction()).setNeighborType(kind.neighborType()));
    }

    /** Sets the order in which the edges are followed. The default is newest first. */
    public Step withOrder(Order order) {
        return new Step(request.toBuilder().setOrder(order.toProto()));
    }

    /** Restricts the edges, as {@link EdgeList#between} does. */
    public Step between(Instant since, Instant until) {
        return new Step(request.toBuilder().setWindow(Protos.window(since, until)));
    }

    /** Limits the edges to follow from each vertex, from 1 to 100,000. The default is 1,000. */
    public Step withLimit(int limit) {
        return new Step(request.toBuilder().setLimit(limit));
    }
}
