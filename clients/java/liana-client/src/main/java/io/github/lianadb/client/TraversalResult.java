package io.github.lianadb.client;

import io.github.lianadb.liana.v1.TraverseResponse;
import java.util.List;

/**
 * The result of a traversal. {@code stepLimits}, {@code limit} and {@code maxEdges} are the limits that applied.
 *
 * @param vertices each vertex except the start once, sorted by depth
 * @param truncations the limits that were reached; it is empty if the result is complete
 */
public record TraversalResult(List<Reached> vertices, List<Truncation> truncations, List<Integer> stepLimits,
        int limit, int maxEdges, long edgesRead) {
    /** A vertex with its minimum number of hops from the start, and the vertex from which it was reached. */
    public record Reached(Vertex vertex, int depth, Vertex from) {}

    /** At the hop {@code depth}, a limit kept the edges of this many vertices from being read completely. */
    public record Truncation(Limit limit, int depth, int vertices) {}

    /** A traversal continues only after STEP_LIMIT. UNKNOWN stands for a limit of a newer server. */
    public enum Limit { STEP_LIMIT, VERTICES, MAX_EDGES, UNKNOWN }

    static TraversalResult fromProto(TraverseResponse response) {
        var end = response.getEnd();
        List<Reached> vertices = Protos.map(response.getVerticesList(),
                v -> new Reached(Vertex.fromProto(v.getVertex()), v.getDepth(), Vertex.fromProto(v.getFrom())));
        List<Truncation> truncations = Protos.map(end.getTruncationsList(),
                t -> new Truncation(Protos.constant(t.getLimit(), Limit.UNKNOWN), t.getDepth(), t.getVertices()));
        return new TraversalResult(vertices, truncations, List.copyOf(end.getStepLimitsList()), end.getLimit(),
                end.getMaxEdges(), end.getEdgesRead());
    }
}
