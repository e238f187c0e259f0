package io.github.lianadb.client;

import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import io.github.lianadb.client.LianaException.Code;

/** One request of a call to one node. A hedged read has two at a time. Its state belongs to the I/O thread. */
final class Attempt {
    /** A larger response is parsed on another thread, because all calls of the client wait for the I/O thread. */
    private static final int MAX_INLINE_BYTES = 32 << 10;

    final Call<?, ?> call;
    final Node node;
    final long start = System.nanoTime();
    /** Stops the request. The transport that carries the request sets it. */
    Runnable onCancel;
    int ticks; // how long it has been in flight
    private boolean ended;

    Attempt(Call<?, ?> call, Node node) {
        this.call = call;
        this.node = node;
        node.calls++;
    }

    /** Passes on an encoded response. */
    void onResponse(ByteString response) {
        if (response.size() <= MAX_INLINE_BYTES) {
            parse(response).run();
        } else {
            node.runOffLoop(() -> parse(response));
        }
    }

    /** Parses a response on any thread, and returns the action that passes on the result on the I/O thread. */
    private Runnable parse(ByteString encoded) {
        try {
            var response = call.rpc.responseType().getParserForType().parseFrom(encoded);
            return () -> {
                if (end()) {
                    call.onResponse(this, response);
                }
            };
        } catch (InvalidProtocolBufferException | RuntimeException e) {
            return () -> onFailure(LianaException.of(Code.INTERNAL, "cannot decode the response: " + e.getMessage()));
        }
    }

    void onFailure(LianaException e) {
        if (end()) {
            call.onFailure(this, e);
        }
    }

    /** Stops the request without reporting its result, unless it has already ended. */
    void cancel() {
        if (end() && onCancel != null) {
            onCancel.run();
        }
    }

    private boolean end() {
        if (ended) {
            return false;
        }
        ended = true;
        node.calls--;
        return true;
    }
}
