package io.github.lianadb.client;

import io.github.lianadb.liana.v1.IntersectManyRequest;
import java.time.Instant;
import java.util.List;

/**
 * An immutable query for {@link Liana#intersectMany}. This one finds the users whom I follow and who liked each note:
 *
 * <pre>{@code
 * IntersectQuery.of(me.out("follow"), ListKind.in("like"), notes)
 * }</pre>
 */
public final class IntersectQuery {
    final IntersectManyRequest request;

    private IntersectQuery(IntersectManyRequest.Builder request) {
        this.request = request.build();
    }

    /** Intersects list A with a list of each of up to 1,000 vertices. Only list A may select a neighbor type. */
    public static IntersectQuery of(EdgeList a, ListKind kind, List<Vertex> vertices) {
        Protos.reject(!kind.label().isEmpty(), "kind.label", "intersectMany");
        Protos.reject(!kind.neighborType().isEmpty(), "kind.neighbor_type", "intersectMany");
        return new IntersectQuery(IntersectManyRequest.newBuilder().setA(a.toProto()).setType(kind.type())
                .setDirection(kind.direction()).setVertices(Protos.batch(vertices)));
    }

    /** Restricts the lists of the vertices, as {@link EdgeList#between} does. */
    public IntersectQuery between(Instant since, Instant until) {
        return new IntersectQuery(request.toBuilder().setWindow(Protos.window(since, until)));
    }

    /** Limits the members per vertex, from 1 to 1,000. The default is 3. */
    public IntersectQuery withLimit(int limit) {
        return new IntersectQuery(request.toBuilder().setLimit(limit));
    }

    /** Also returns the size of each intersection. The scan then continues after the limit of members. */
    public IntersectQuery withCounts() {
        return new IntersectQuery(request.toBuilder().setIncludeCounts(true));
    }

    /** Limits the edges to scan in all lists, from 1 to 1,000,000. The default is 100,000. */
    public IntersectQuery withMaxEdges(int maxEdges) {
        return new IntersectQuery(request.toBuilder().setMaxEdges(maxEdges));
    }
}
