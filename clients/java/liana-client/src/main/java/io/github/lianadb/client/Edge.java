package io.github.lianadb.client;

import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/**
 * A directed edge. Its type and its two vertices identify it.
 *
 * @param time the time in microsecond precision; in an add, null selects the server's current time
 * @param labels at most one label if the type has {@code labels: one}, and at most 16 with {@code labels: many}
 * @param properties at most 1 KiB in total, together with the labels
 * @param expireAt when the edge is deleted, or null; in an add, null selects the {@code ttl} of the type
 */
public record Edge(Vertex src, String type, Vertex dst, Instant time, List<String> labels,
        Map<String, String> properties, Instant expireAt) {
    /** A part of an edge that an update can replace. See {@link WriteOption#updateMask}. */
    public enum Field { TIME, PROPERTIES, LABELS, EXPIRE_AT, ALL_FIELDS }

    public Edge {
        Objects.requireNonNull(src, "src");
        Objects.requireNonNull(type, "type");
        Objects.requireNonNull(dst, "dst");
        labels = List.copyOf(labels);
        properties = Map.copyOf(properties);
        labels.forEach(label -> Protos.checkText("labels", label));
        properties.forEach((key, value) -> Protos.checkText("properties", key + "=" + value));
    }

    public static Edge of(Vertex src, String type, Vertex dst) {
        return new Edge(src, type, dst, null, List.of(), Map.of(), null);
    }

    static Edge fromProto(io.github.lianadb.liana.v1.Edge e) {
        return new Edge(Vertex.fromProto(e.getSrc()), e.getType(), Vertex.fromProto(e.getDst()),
                Protos.instant(e.getTime()), e.getLabelsList(), e.getPropertiesMap(), Protos.instant(e.getExpireAt()));
    }

    io.github.lianadb.liana.v1.Edge toProto() {
        return io.github.lianadb.liana.v1.Edge.newBuilder().setSrc(src.toProto()).setType(type).setDst(dst.toProto())
                .setTime(Protos.micros("time", time)).addAllLabels(labels).putAllProperties(properties)
                .setExpireAt(Protos.micros("expire_at", expireAt)).build();
    }

    public Edge withTime(Instant time) {
        return new Edge(src, type, dst, time, labels, properties, expireAt);
    }

    public Edge withLabels(String... labels) {
        return new Edge(src, type, dst, time, List.of(labels), properties, expireAt);
    }

    public Edge withProperties(Map<String, String> properties) {
        return new Edge(src, type, dst, time, labels, properties, expireAt);
    }

    public Edge withExpireAt(Instant expireAt) {
        return new Edge(src, type, dst, time, labels, properties, expireAt);
    }
}
