package io.github.lianadb.client;

import io.github.lianadb.liana.v1.CounterRef;

/** Identifies a signed 64-bit counter. Use {@link Vertex#metric} or {@link #of}. A missing counter reads as 0. */
public record Counter(Vertex vertex, String metric, String key) {
    public Counter {
        Protos.checkText("key", key);
    }

    /** Selects the counter with a free-form key of 1 to 512 bytes. */
    public static Counter of(String key) {
        return new Counter(null, "", key);
    }

    public CounterRef toProto() {
        var ref = CounterRef.newBuilder().setMetric(metric).setKey(key);
        return (vertex == null ? ref : ref.setVertex(vertex.toProto())).build();
    }
}
