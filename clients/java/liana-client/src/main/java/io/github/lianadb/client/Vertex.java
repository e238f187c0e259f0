package io.github.lianadb.client;

import java.util.Objects;

/**
 * A vertex, such as a user or a note. Vertices exist implicitly and need not be created.
 *
 * @param type the name of a vertex type in the schema
 * @param id a decimal integer from 0 to 2^64-2, or 1 to 256 bytes of UTF-8 if the type has {@code ids: string}
 */
public record Vertex(String type, String id) {
    public Vertex {
        Objects.requireNonNull(type, "type");
        Protos.checkText("id", id);
    }

    public static Vertex of(String type, String id) {
        return new Vertex(type, id);
    }

    /** The server rejects a negative ID. Pass an ID above {@link Long#MAX_VALUE} as a string. */
    public static Vertex of(String type, long id) {
        return new Vertex(type, Long.toString(id));
    }

    static Vertex fromProto(io.github.lianadb.liana.v1.Vertex vertex) {
        return new Vertex(vertex.getType(), vertex.getId());
    }

    io.github.lianadb.liana.v1.Vertex toProto() {
        return io.github.lianadb.liana.v1.Vertex.newBuilder().setType(type).setId(id).build();
    }

    /** Returns the ID as a number, or throws {@link NumberFormatException} if it does not fit in a long. */
    public long longId() {
        return Long.parseLong(id);
    }

    /** Selects the outgoing edges of a type, such as the likes that a user gave. */
    public EdgeList out(String edgeType) {
        return ListKind.out(edgeType).of(this);
    }

    /** Selects the incoming edges of a type, such as the likes that a note received. */
    public EdgeList in(String edgeType) {
        return ListKind.in(edgeType).of(this);
    }

    /** Selects a counter of this vertex that the schema declares. */
    public Counter metric(String name) {
        return new Counter(this, name, "", false);
    }

    @Override
    public String toString() {
        return type + ":" + id;
    }
}
