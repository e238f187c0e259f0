package io.github.lianadb.client;

import com.google.protobuf.ByteString;
import com.google.protobuf.CodedOutputStream;
import com.google.protobuf.Message;
import com.google.protobuf.UnsafeByteOperations;
import io.github.lianadb.liana.v1.Consistency;
import io.github.lianadb.liana.v1.WriterCall;
import java.io.IOException;
import org.jspecify.annotations.NullMarked;
import org.jspecify.annotations.Nullable;

/**
 * The request of a call. The calling thread encodes it once, and notes what the I/O thread must know about it.
 *
 * <p>Protobuf allows fields in any order. The three fields that can change between attempts therefore follow the
 * encoded body, which must not have them.
 */
@NullMarked
final class Request {
    final Rpc rpc;
    /** The vertex whose lists the request reads, if there is a single one. */
    final @Nullable Vertex listOwner;
    /** What determines the slot of a write, if it has a single one. */
    final RouteTable.@Nullable Source source;
    final @Nullable Batch batch;
    /** The request is a write without a request ID, so only a writer makes its retries safe. */
    final boolean needsWriter;
    private final ByteString shared;
    private final ByteString body;

    // Each of these is sent unless it is null.
    @Nullable String token;
    @Nullable Consistency consistency;
    @Nullable WriterCall writer;

    Request(Rpc rpc, Message message) {
        this(rpc, message, ByteString.EMPTY);
    }

    /** The request consists of the message, and of further fields that many calls share in encoded form. */
    Request(Rpc rpc, Message message, ByteString shared) {
        this.rpc = rpc;
        this.shared = shared;
        body = message.toByteString();

        listOwner = rpc.write() ? null : Balancer.listOwner(message);
        source = rpc.write() ? RouteTable.sourceOf(message) : null;
        batch = rpc.write() ? Batch.of(message) : null;
        needsWriter = rpc.writerField() != Rpc.NO_FIELD && !rpc.hasRequestId(body);
    }

    /** Returns the number of bytes that {@link #writeTo} writes. */
    int size() {
        int size = shared.size() + body.size();
        if (token != null) {
            size += CodedOutputStream.computeStringSize(rpc.tokenField(), token);
        }
        if (consistency != null) {
            size += CodedOutputStream.computeMessageSize(rpc.consistencyField(), consistency);
        }
        if (writer != null) {
            size += CodedOutputStream.computeMessageSize(rpc.writerField(), writer);
        }
        return size;
    }

    void writeTo(byte[] buffer, int offset) {
        var out = CodedOutputStream.newInstance(buffer, offset, buffer.length - offset);
        try {
            out.writeRawBytes(body);
            out.writeRawBytes(shared);
            if (token != null) {
                out.writeString(rpc.tokenField(), token);
            }
            if (consistency != null) {
                out.writeMessage(rpc.consistencyField(), consistency);
            }
            if (writer != null) {
                out.writeMessage(rpc.writerField(), writer);
            }
        } catch (IOException e) {
            throw new AssertionError("the buffer has no room for the request", e);
        }
    }

    ByteString toByteString() {
        byte[] encoded = new byte[size()];
        writeTo(encoded, 0);
        return UnsafeByteOperations.unsafeWrap(encoded);
    }
}
