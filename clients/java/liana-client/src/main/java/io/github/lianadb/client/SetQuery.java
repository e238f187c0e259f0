package io.github.lianadb.client;

import io.github.lianadb.liana.v1.CombineListsRequest;
import io.github.lianadb.liana.v1.SetOp;

/** An immutable set operation on the neighbors in two edge lists. The lists cannot select a label. */
public final class SetQuery {
    final CombineListsRequest request;

    private SetQuery(CombineListsRequest.Builder request) {
        this.request = request.build();
    }

    /** Selects the vertices in both lists, newest first by their time in the first list. */
    public static SetQuery intersection(EdgeList a, EdgeList b) {
        return of(SetOp.INTERSECTION, a, b);
    }

    /** Selects the vertices that are only in the first list, newest first. */
    public static SetQuery difference(EdgeList a, EdgeList b) {
        return of(SetOp.DIFFERENCE, a, b);
    }

    /** Selects the vertices in either list, by ascending ID. The lists cannot have a time range. */
    public static SetQuery union(EdgeList a, EdgeList b) {
        return of(SetOp.UNION, a, b);
    }

    private static SetQuery of(SetOp op, EdgeList a, EdgeList b) {
        return new SetQuery(CombineListsRequest.newBuilder().setOp(op).setA(a.toProto()).setB(b.toProto()));
    }

    /** Limits the edges to scan for one page, from 1 to 1,000,000. The default is 100,000. */
    public SetQuery withMaxEdges(int maxEdges) {
        return new SetQuery(request.toBuilder().setMaxEdges(maxEdges));
    }
}
