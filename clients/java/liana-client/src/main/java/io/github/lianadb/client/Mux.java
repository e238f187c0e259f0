package io.github.lianadb.client;

import com.google.protobuf.ByteString;
import com.google.protobuf.UnsafeByteOperations;
import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.liana.v1.CallFrame;
import io.github.lianadb.liana.v1.MultiplexerGrpc;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Metadata;
import io.grpc.Status;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Executor;

/**
 * One stream that carries concurrent calls to a node, in the format that the Go package proto/callmux documents. A
 * frame is sent when the I/O thread has run the tasks that were already queued, so calls that are ready together
 * share a frame and none waits for a timer. The frames use a {@link Link} if the node offers one. Its state belongs to
 * the I/O thread.
 */
final class Mux extends ClientCall.Listener<CallFrame> implements Link.Listener {
    private static final byte CALL = 1, CANCEL = 2, READY = 3, RESPONSE = 4, ERROR = 5, DECLINED = 6, END = 7;
    private static final byte TRACE = 8;
    private static final int HEADER_BYTES = 14;
    private static final int MAX_REQUEST_BYTES = 32 << 10;
    /** A frame is sent at this size, so that it stays below the server's limit of 60 KiB. */
    private static final int FULL_FRAME_BYTES = 24 << 10;
    private static final int MAX_CALLS = 512;
    /** A live node answers the cancellation of an abandoned call in this time, which shows that the stream works. */
    private static final int GRACE_TICKS = 2;
    /** After the stream has ended, its last responses have this long to arrive on the link. */
    private static final int LINGER_SECONDS = 10;

    private final Node node;
    private final Executor loop;
    private final ClientCall<CallFrame, CallFrame> stream;
    private final Map<Integer, Attempt> inFlight = new HashMap<>();
    private final ByteBuffer frame = ByteBuffer.allocate(60 << 10).order(ByteOrder.LITTLE_ENDIAN);
    private Link link; // It is null unless it is being opened or carries the records.
    private int lastId;
    private int silentTicks; // ticks spent waiting since the last message
    private boolean stuck;
    private boolean ready;
    private boolean draining;
    private boolean closed; // Nothing more may be sent.

    Mux(Node node, Executor loop) {
        this.node = node;
        this.loop = loop;
        stream = node.open(MultiplexerGrpc.getMultiplexMethod(), CallOptions.DEFAULT, this, null, Integer.MAX_VALUE,
                null);
    }

    boolean draining() {
        return draining;
    }

    boolean full() {
        return inFlight.size() >= MAX_CALLS;
    }

    /** Queues a call, or returns false if it needs a gRPC call of its own. */
    boolean offer(Attempt attempt) {
        Call<?, ?> call = attempt.call;
        int size = call.request.size();
        if (!ready || draining || size > MAX_REQUEST_BYTES || full() || !isWritable()) {
            return false;
        }

        Integer id = ++lastId;
        makeRoom();
        String traceparent = call.observation.traceparent();
        if (traceparent != null) {
            header(TRACE, id, 0, 0, traceparent.length());
            frame.put(traceparent.getBytes(StandardCharsets.US_ASCII));
        }

        int timeoutMicros = (int) Math.max(1, call.remainingNanos(attempt.start) / 1000);
        header(CALL, id, timeoutMicros, call.rpc.path().length, size);
        frame.put(call.rpc.path());
        call.request.writeTo(frame.array(), frame.position());
        frame.position(frame.position() + size);

        inFlight.put(id, attempt);
        attempt.onCancel = () -> {
            inFlight.remove(id);
            makeRoom();
            header(CANCEL, id, 0, 0, 0);
        };
        return true;
    }

    private boolean isWritable() {
        return link != null ? link.isWritable() : stream.isReady();
    }

    /** Prepares the frame for the records of one call, which must stay together. */
    private void makeRoom() {
        if (frame.position() >= FULL_FRAME_BYTES) {
            flush();
        } else if (frame.position() == 0) {
            loop.execute(this::flush);
        }
    }

    private void header(byte kind, int id, int timeoutMicros, int methodSize, int payloadSize) {
        frame.put(kind).putInt(id).putInt(timeoutMicros).put((byte) methodSize).putInt(payloadSize);
    }

    private void flush() {
        if (!closed && frame.position() > 0) {
            sendFrame();
        }
        frame.clear();
        if (draining && !closed && inFlight.isEmpty()) {
            closed = true;
            if (stuck) {
                stream.cancel("the stream is stuck", null); // A paused node would not end it.
            } else {
                stream.halfClose();
            }
        }
    }

    private void sendFrame() {
        if (link != null) {
            link.send(frame.array(), frame.position());
        } else {
            var records = UnsafeByteOperations.unsafeWrap(Arrays.copyOf(frame.array(), frame.position()));
            stream.sendMessage(CallFrame.newBuilder().setRecords(records).build());
        }
    }

    /** Drains the stream if a proxy has probably connected it to a paused node. */
    void tick() {
        boolean waiting = !ready || !inFlight.isEmpty();
        if (draining || !waiting) {
            return;
        }
        silentTicks++;
        if (node.reportWait(ready ? silentTicks - GRACE_TICKS : silentTicks, 0)) {
            stuck = true;
            drain();
        }
    }

    /** Declines new calls, and closes the stream once the remaining ones have completed. */
    void drain() {
        draining = true;
        flush();
    }

    @Override
    public void onMessage(CallFrame message) {
        if (message.hasAnnouncement()) {
            node.onAnnouncement(message.getAnnouncement());
        }
        if (link != null && link.wasOpened() && message.getSerializedSize() == 0) {
            answerHeartbeat();
        }
        onRecords(message.getRecords());
    }

    /** Checks the link, and sends a heartbeat so that the server can do the same. */
    private void answerHeartbeat() {
        link.expectHeartbeat();
        if (!closed) {
            stream.sendMessage(CallFrame.getDefaultInstance());
            link.send(frame.array(), 0);
        }
    }

    @Override
    public void onRecords(ByteString encoded) {
        node.received = true;
        silentTicks = 0;

        ByteBuffer records = encoded.asReadOnlyByteBuffer().slice().order(ByteOrder.LITTLE_ENDIAN);
        // If this method throws because a record is malformed, the stream or the link closes.
        for (int at = 0; at < records.limit(); ) {
            int start = at + HEADER_BYTES + Byte.toUnsignedInt(records.get(at + 9));
            int size = Objects.checkIndex(records.getInt(at + 10), records.limit() - start + 1);
            byte kind = records.get(at);
            switch (kind) {
                case READY -> onReady(encoded.substring(start, start + size));
                case RESPONSE, ERROR, DECLINED ->
                        complete(kind, records.getInt(at + 1), encoded.substring(start, start + size));
                case END -> onEnd();
                default -> throw new IllegalStateException("a multiplexed record has the unknown kind " + kind);
            }
            at = start + size;
        }

        if (draining) {
            flush();
        }
    }

    private void onReady(ByteString ticket) {
        link = draining ? null : node.openLink(ticket, this);
        ready = link == null;
    }

    @Override
    public void onLinkOpen() {
        ready = true;
    }

    private void onEnd() {
        takeAll().forEach(node::sendUnary);
        closeLink();
    }

    private void closeLink() {
        if (link != null) {
            link.close();
            link = null;
        }
    }

    @Override
    public void onLinkClose(String cause) {
        if (link == null) {
            return; // This side has closed it.
        }

        boolean wasOpened = link.wasOpened();
        link = null;
        if (wasOpened) {
            stream.cancel(cause, null);
            fail(cause);
        } else {
            node.onLinkRefused();
            ready = true;
        }
    }

    private void complete(byte kind, int id, ByteString payload) {
        draining |= kind == DECLINED; // The server would probably decline the next call too.
        Attempt attempt = inFlight.remove(id);
        if (attempt == null) {
            return;
        }
        try {
            if (kind == DECLINED) {
                node.sendUnary(attempt);
            } else if (kind == ERROR) {
                attempt.onFailure(LianaException.of(com.google.rpc.Status.parseFrom(payload)));
            } else {
                attempt.onResponse(payload);
            }
        } catch (IOException e) {
            attempt.onFailure(LianaException.undecodable(e.getMessage()));
        }
    }

    private List<Attempt> takeAll() {
        draining = true;
        List<Attempt> attempts = List.copyOf(inFlight.values());
        inFlight.clear();
        frame.clear(); // A call that is sent again in another way must not also be sent on this stream.
        return attempts;
    }

    @Override
    public void onClose(Status status, Metadata trailers) {
        if (status.isOk() && link != null && link.wasOpened()) {
            closed = true;
            draining = true;
            link.closeAfter(LINGER_SECONDS);
            return;
        }

        closeLink();
        fail(LianaException.of(status, trailers).text());
    }

    private void fail(String cause) {
        closed = true;
        // The stream's own code could wrongly suggest that the calls were rejected and had no effect.
        for (Attempt attempt : takeAll()) {
            attempt.onFailure(LianaException.of(Code.UNAVAILABLE, "the call stream broke: " + cause));
        }
    }
}
