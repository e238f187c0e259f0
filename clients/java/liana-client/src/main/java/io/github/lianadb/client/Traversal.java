package io.github.lianadb.client;

import io.github.lianadb.liana.v1.TraverseRequest;
import java.util.List;

/** An immutable query for {@link Liana#traverse}. */
public final class Traversal {
    final TraverseRequest request;

    private Traversal(TraverseRequest.Builder request) {
        this.request = request.build();
    }

    /** Takes 1 to 16 steps, one per hop. */
    public static Traversal from(Vertex start, Step... steps) {
        return new Traversal(TraverseRequest.newBuilder().setStart(start.toProto())
                .addAllSteps(Protos.map(List.of(steps), step -> step.request)));
    }

    /** Repeats the last step until this number of hops, from 1 to 16. */
    public Traversal withDepth(int depth) {
        return new Traversal(request.toBuilder().setDepth(depth));
    }

    /** Limits the vertices to return, from 1 to 100,000. The default is 10,000. */
    public Traversal withLimit(int limit) {
        return new Traversal(request.toBuilder().setLimit(limit));
    }

    /** Limits the edges to read, from 1 to 10,000,000. The default is 1,000,000. */
    public Traversal withMaxEdges(int maxEdges) {
        return new Traversal(request.toBuilder().setMaxEdges(maxEdges));
    }
}
