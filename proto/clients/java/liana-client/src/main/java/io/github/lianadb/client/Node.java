package io.github.lianadb.client;

import com.google.protobuf.Empty;
import com.google.protobuf.Int32Value;
import com.google.protobuf.Message;
import io.github.lianadb.client.NodeHealth.State;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptors;
import io.grpc.ConnectivityState;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.protobuf.ProtoUtils;
import java.net.InetSocketAddress;
import java.util.concurrent.TimeUnit;

/** The channel to one IP address, and what is known about its health. Its state belongs to the I/O thread. */
final class Node extends Balancer.Member {
    /** These types have the same encoding as those of grpc.health.v1, which saves applications a dependency. */
    private static final MethodDescriptor<Empty, Int32Value> CHECK = MethodDescriptor
            .newBuilder(ProtoUtils.marshaller(Empty.getDefaultInstance()),
                    ProtoUtils.marshaller(Int32Value.getDefaultInstance()))
            .setType(MethodDescriptor.MethodType.UNARY).setFullMethodName("grpc.health.v1.Health/Check").build();
    private static final int SERVING = 1;
    /** The interval between attempts to open a stream limits the cost of a server that rejects them. */
    private static final long REOPEN_NANOS = 250_000_000;
    private static final int CONNECT_TICKS = 40;

    final InetSocketAddress address;
    State state = State.UNREACHABLE;
    String detail = "no response yet";
    int calls; // calls and watches in flight
    boolean received; // A response to a call, or a health check that reported SERVING, arrived in this tick.
    boolean responded; // Any response to a health check arrived in this tick.
    int silentTicks;
    /** When the last health check ended. It starts out earlier than the start of any wait for a check. */
    long checkedAt = System.nanoTime() - TimeUnit.HOURS.toNanos(1);

    private final Cluster cluster;
    private final String authority;
    private ManagedChannel channel;
    private Mux mux;
    private long nextOpen = System.nanoTime();
    private Probe probe;
    private int probeTicks; // ticks since the last health check started
    private int failedProbes;
    private boolean closed;

    Node(Cluster cluster, InetSocketAddress address, String authority) {
        this.cluster = cluster;
        this.address = address;
        this.authority = authority;
        channel = cluster.newChannel(address, authority);
        probe();
    }

    /** Reports whether the node is in a state and connected. A call that is never sent cannot have been applied. */
    boolean is(State wanted) {
        if (state == wanted && channel.getState(false) != ConnectivityState.READY) {
            state = State.UNREACHABLE;
            detail = "the connection was closed";
            probe();
        }
        return state == wanted;
    }

    /** Starts a gRPC call. If the request is null, the stream stays open for sending. */
    <Q, R> ClientCall<Q, R> open(MethodDescriptor<Q, R> method, CallOptions options, ClientCall.Listener<R> listener,
            Q request, int responses) {
        // Health checks bypass the interceptors, which would otherwise trace several of them per second.
        Channel via = listener instanceof Probe ? channel : ClientInterceptors.intercept(channel, cluster.interceptors);
        ClientCall<Q, R> call = via.newCall(method, options);
        call.start(listener, cluster.headers());
        call.request(responses);
        if (request != null) {
            call.sendMessage(request);
            call.halfClose();
        }
        return call;
    }

    void send(Attempt attempt) {
        if (cluster.multiplexing && attempt.call.rpc.method().getType() == MethodDescriptor.MethodType.UNARY) {
            if (mux == null || mux.draining()) {
                openStream(attempt.start);
            } else if (mux.offer(attempt)) {
                return;
            }
        }
        sendUnary(attempt);
    }

    private void openStream(long now) {
        if (state == State.SERVING && now - nextOpen >= 0) {
            nextOpen = now + REOPEN_NANOS;
            mux = new Mux(this, cluster.loop);
        }
    }

    void sendUnary(Attempt attempt) {
        Call<?, ?> call = attempt.call;
        var listener = new ClientCall.Listener<Message>() {
            Message.Builder merged; // It collects the messages of Traverse.
            Message response;

            @Override
            public void onMessage(Message message) {
                received = true;
                if (response == null) {
                    response = message;
                } else {
                    merged = (merged == null ? response.toBuilder() : merged).mergeFrom(message);
                }
            }

            @Override
            public void onClose(Status status, Metadata trailers) {
                if (status.isOk() && response != null) {
                    attempt.onResponse(merged == null ? response : merged.build());
                } else {
                    attempt.onFailure(status.isOk() ? LianaException.of(Status.Code.INTERNAL, "the response is missing")
                            : LianaException.of(status, trailers));
                }
            }
        };
        var options = CallOptions.DEFAULT.withDeadlineAfter(call.remainingNanos(), TimeUnit.NANOSECONDS);
        var unary = open(call.rpc.method(), options, listener, call.request, Integer.MAX_VALUE);
        attempt.onCancel = () -> unary.cancel("the call has ended", null);
    }

    /** Starts a health check, unless one is in flight. */
    void probe() {
        if (probe == null && !closed) {
            probe = new Probe();
            probeTicks = 0;
            open(CHECK, CallOptions.DEFAULT, probe, Empty.getDefaultInstance(), 2);
        }
    }

    /** Closes the stream of a node that is not serving, and checks such a node or one whose check is due. */
    void tick(boolean checkDue) {
        if (mux != null && state != State.SERVING) {
            mux.drain();
            mux = null;
        }
        probeTicks++;
        if (probe != null && state == State.UNREACHABLE && probeTicks >= CONNECT_TICKS) {
            reset("the node did not respond to a new connection");
        } else if (checkDue || state != State.SERVING && (failedProbes < 8 || probeTicks >= 4)) {
            probe();
        }
    }

    /** Replaces the connection, which fails its calls so that they move to other nodes. */
    void reset(String reason) {
        channel.shutdownNow();
        channel = cluster.newChannel(address, authority);
        state = State.UNREACHABLE;
        detail = reason;
        mux = null;
        probe = null;
        probe();
    }

    void close() {
        closed = true;
        state = State.UNREACHABLE;
        probe = null;
        channel.shutdownNow();
    }

    private final class Probe extends ClientCall.Listener<Int32Value> {
        private boolean serving;

        @Override
        public void onMessage(Int32Value status) {
            serving = status.getValue() == SERVING;
        }

        @Override
        public void onClose(Status status, Metadata trailers) {
            if (probe != this) {
                return;
            }
            probe = null;
            checkedAt = System.nanoTime();
            LianaException e = status.isOk() ? null : LianaException.of(status, trailers);
            if (e != null && e.code() == Status.Code.UNAVAILABLE && e.reason().isEmpty()) {
                state = State.UNREACHABLE;
                detail = e.text();
                failedProbes++;
                channel.resetConnectBackoff(); // gRPC would wait for up to two minutes before it reconnects.
                return;
            }
            // A proxy may reject health checks. Its response still shows that calls can get a specific error.
            state = serving || e != null && !e.temporary() ? State.SERVING : State.NOT_SERVING;
            detail = "";
            responded = true;
            received |= state == State.SERVING;
            failedProbes = state == State.SERVING ? 0 : failedProbes + 1;
            cluster.wakeWaiting();
        }
    }
}
