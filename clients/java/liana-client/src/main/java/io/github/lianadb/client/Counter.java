package io.github.lianadb.client;

import com.google.protobuf.ByteString;
import io.github.lianadb.liana.v1.CounterRef;
import java.util.HexFormat;

/**
 * Identifies a signed 64-bit counter. Use {@link Vertex#metric} or {@link #of}. A missing counter reads as 0.
 *
 * @param binary whether the key holds arbitrary bytes in hexadecimal
 */
public record Counter(Vertex vertex, String metric, String key, boolean binary) {
    public Counter {
        Protos.checkText("key", key);
    }

    /** Selects the counter with a free-form key of 1 to 512 bytes. */
    public static Counter of(String key) {
        return new Counter(null, "", key, false);
    }

    /** Selects a counter whose key need not be valid UTF-8. Redis clients can create such keys. */
    public static Counter of(byte[] key) {
        return new Counter(null, "", HexFormat.of().formatHex(key), true);
    }

    static Counter fromProto(CounterRef ref) {
        Vertex vertex = ref.hasVertex() ? Vertex.fromProto(ref.getVertex()) : null;
        String key = ref.hasBinaryKey() ? HexFormat.of().formatHex(ref.getBinaryKey().toByteArray()) : ref.getKey();
        return new Counter(vertex, ref.getMetric(), key, ref.hasBinaryKey());
    }

    CounterRef toProto() {
        var ref = CounterRef.newBuilder().setMetric(metric);
        if (binary) {
            ref.setBinaryKey(ByteString.fromHex(key));
        } else {
            ref.setKey(key);
        }
        return (vertex == null ? ref : ref.setVertex(vertex.toProto())).build();
    }
}
