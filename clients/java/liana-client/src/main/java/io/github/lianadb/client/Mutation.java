package io.github.lianadb.client;

import io.github.lianadb.liana.v1.MutationOp;

/** One write of {@link Liana#mutateEdges}. */
public final class Mutation {
    final io.github.lianadb.liana.v1.Mutation proto;

    private Mutation(MutationOp op, Edge edge, WriteOption[] options) {
        var m = io.github.lianadb.liana.v1.Mutation.newBuilder().setOp(op).setType(edge.type())
                .setSrcType(edge.src().type()).setSrcId(edge.src().id())
                .setDstType(edge.dst().type()).setDstId(edge.dst().id()).addAllLabels(edge.labels());
        if (op == MutationOp.DELETE) {
            m.setEdgeTime(Protos.micros("time", edge.time()));
        } else {
            m.setTime(Protos.micros("time", edge.time())).putAllProperties(edge.properties())
                    .setExpireAt(Protos.micros("expire_at", edge.expireAt()));
        }
        proto = FieldOption.apply(m, options).build();
    }

    public static Mutation add(Edge edge, WriteOption.ForAddMutation... options) {
        return new Mutation(MutationOp.ADD, edge, options);
    }

    public static Mutation delete(Edge edge, WriteOption.ForDeleteMutation... options) {
        return new Mutation(MutationOp.DELETE, edge, options);
    }

    /** Works like {@link Liana#updateEdge}, but a missing edge is reported as unchanged. */
    public static Mutation update(Edge edge, WriteOption.ForUpdateMutation... options) {
        return new Mutation(MutationOp.UPDATE, edge, options);
    }

    public static Mutation upsert(Edge edge, WriteOption.ForAddMutation... options) {
        return new Mutation(MutationOp.UPSERT, edge, options);
    }
}
