package io.github.lianadb.client;

import com.google.protobuf.Message;

/** One request of a call to one node. A hedged read has two at a time. Its state belongs to the I/O thread. */
final class Attempt {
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

    void onResponse(Message response) {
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
