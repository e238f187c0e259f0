package io.github.lianadb.client;

import com.google.protobuf.ByteString;

/** One request of a call to one node. A hedged read has two at a time. Its state belongs to the I/O thread. */
final class Attempt {
    final Call<?, ?> call;
    final Node node;
    final long start;
    /** Stops the request. The transport that carries the request sets it. */
    Runnable onCancel;
    int ticks; // how long it has been in flight
    private boolean ended;

    Attempt(Call<?, ?> call, Node node, long start) {
        this.call = call;
        this.node = node;
        this.start = start;
        node.calls++;
    }

    /** Passes on an encoded response. */
    void onResponse(ByteString response) {
        if (end()) {
            call.onResponse(this, response);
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
