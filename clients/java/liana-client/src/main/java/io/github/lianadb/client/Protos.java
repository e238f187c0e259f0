package io.github.lianadb.client;

import io.github.lianadb.liana.v1.HasEdgesRequest;
import io.github.lianadb.liana.v1.HasEdgesResponse;
import io.github.lianadb.liana.v1.ListEdgesResponse;
import io.github.lianadb.liana.v1.VertexBatch;
import io.github.lianadb.liana.v1.Window;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Function;
import java.util.function.IntFunction;

/** Conversions to and from generated messages. */
final class Protos {
    private Protos() {}

    /** Rejects half of a surrogate pair. It would be encoded as "?", so different strings would become equal. */
    static void checkText(String field, String text) {
        Objects.requireNonNull(text, field);
        for (int i = 0; i < text.length(); i++) {
            if (Character.isSurrogate(text.charAt(i)) && Character.isBmpCodePoint(text.codePointAt(i++))) {
                throw LianaException.invalid(field, "must be valid Unicode, but has half of a surrogate pair");
            }
        }
    }

    static Instant instant(long micros) {
        return micros == 0 ? null : Instant.EPOCH.plus(micros, ChronoUnit.MICROS);
    }

    /** Converts a time. One that does not fit becomes the smallest or largest value. */
    static long micros(Instant time) {
        if (Math.abs(time.getEpochSecond()) >= Long.MAX_VALUE / 1_000_000) {
            return time.getEpochSecond() < 0 ? Long.MIN_VALUE : Long.MAX_VALUE;
        }
        return time.getEpochSecond() * 1_000_000 + time.getNano() / 1000;
    }

    /** Converts the time for a field in which 0 selects the default. */
    static long micros(String field, Instant time) {
        if (time != null && micros(time) == 0) {
            throw LianaException.invalid(field, "must not be the Unix epoch; pass null for the default");
        }
        return time == null ? 0 : micros(time);
    }

    static Window window(Instant since, Instant until) {
        // An Instant cannot have the wrong unit, which is what the server's check of early times detects.
        var window = Window.newBuilder().setAllow1970(since != null || until != null);
        if (since != null) {
            window.setSince(micros(since));
        }
        if (until != null) {
            window.setUntil(micros(until));
        }
        return window.build();
    }

    /** Rejects a filter that a request cannot express, because the call would otherwise select too many edges. */
    static void reject(boolean present, String field, String operation) {
        if (present) {
            throw LianaException.invalid(field, "is not supported by " + operation + "; remove it");
        }
    }

    /** Returns the constant with the name of a generated one, or the fallback for a value of a newer server. */
    static <E extends Enum<E>> E constant(Enum<?> generated, E fallback) {
        for (E constant : fallback.getDeclaringClass().getEnumConstants()) {
            if (constant.name().equals(generated.name())) {
                return constant;
            }
        }
        return fallback;
    }

    static <T> List<T> list(int size, IntFunction<T> element) {
        var list = new ArrayList<T>(size);
        for (int i = 0; i < size; i++) {
            list.add(element.apply(i));
        }
        return Collections.unmodifiableList(list);
    }

    static <A, B> List<B> map(List<A> list, Function<A, B> convert) {
        return list.stream().map(convert).toList();
    }

    /** Names a common type only once, and then packs the IDs if it can. */
    static VertexBatch.Builder batch(List<Vertex> vertices) {
        var batch = VertexBatch.newBuilder();
        if (vertices.isEmpty()) {
            return batch;
        }

        String type = vertices.getFirst().type();
        for (Vertex vertex : vertices) {
            if (!vertex.type().equals(type)) {
                return batch.addAllTypes(map(vertices, Vertex::type)).addAllIds(map(vertices, Vertex::id));
            }
        }

        batch.addTypes(type);
        for (Vertex vertex : vertices) {
            long id = packedId(vertex.id());
            if (id < 0) {
                vertices.forEach(each -> batch.addIds(each.id()));
                return batch.clearPackedIds();
            }
            batch.addPackedIds(id);
        }
        return batch;
    }

    static HasEdgesRequest.Builder hasEdges(List<Edge> edges) {
        Edge first = edges.getFirst();
        for (Edge edge : edges) {
            if (!edge.type().equals(first.type()) || !edge.src().type().equals(first.src().type())
                    || !edge.dst().type().equals(first.dst().type())) {
                throw LianaException.invalid("edges", "must have the same edge and vertex types; make a call for each");
            }
        }

        boolean oneSource = edges.stream().allMatch(edge -> edge.src().equals(first.src()));
        var sources = batch(oneSource ? List.of(first.src()) : map(edges, Edge::src));
        var destinations = batch(map(edges, Edge::dst));
        return HasEdgesRequest.newBuilder().setType(first.type())
                .setSrcType(first.src().type()).setDstType(first.dst().type())
                .addAllSrcIds(sources.getIdsList()).addAllPackedSrcIds(sources.getPackedIdsList())
                .addAllDstIds(destinations.getIdsList()).addAllPackedDstIds(destinations.getPackedIdsList());
    }

    static List<Optional<Edge>> withDetails(List<Edge> edges, HasEdgesResponse response) {
        var details = response.getDetailsList().iterator();
        return list(edges.size(), i -> {
            if (!response.getExists(i)) {
                return Optional.empty();
            }
            Edge key = edges.get(i);
            var found = details.next();
            return Optional.of(new Edge(key.src(), key.type(), key.dst(), instant(found.getTime()),
                    found.getLabelsList(), found.getPropertiesMap(), instant(found.getExpireAt())));
        });
    }

    /** Returns the number whose decimal form is exactly {@code id}, or a negative number. "07" may be a string ID. */
    private static long packedId(String id) {
        if (id.isEmpty() || id.length() > 19 || id.length() > 1 && id.charAt(0) == '0') {
            return -1;
        }
        long n = 0; // With at most 19 digits, an overflow gives a negative number.
        for (int i = 0; i < id.length(); i++) {
            char c = id.charAt(i);
            if (c < '0' || c > '9') {
                return -1;
            }
            n = n * 10 + c - '0';
        }
        return n;
    }

    static List<Edge> edges(Vertex owner, ListEdgesResponse page) {
        if (!page.hasPacked()) {
            return map(page.getEdgesList(), Edge::fromProto);
        }
        return new PackedPage(page.getPacked()).edges(owner);
    }
}
