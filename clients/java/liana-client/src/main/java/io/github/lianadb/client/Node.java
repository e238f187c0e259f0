package io.github.lianadb.client;

import com.google.protobuf.ByteString;
import com.google.protobuf.Empty;
import com.google.protobuf.Int32Value;
import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.client.NodeHealth.State;
import io.github.lianadb.liana.v1.Announcement;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ConnectivityState;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.netty.shaded.io.netty.channel.socket.nio.NioSocketChannel;
import io.grpc.protobuf.ProtoUtils;
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;

/**
 * The channel to one IP address, and what is known about its health. Its state belongs to the I/O thread.
 *
 * <p>The address may be a proxy that spreads the calls of one connection over several nodes. While a call is slow, the
 * client therefore sends overlapping health checks. If one stays unanswered although a later one was answered, the
 * connection is partly down, and slow attempts are abandoned and retried. On a direct connection, that would only add
 * to an overload.
 */
final class Node extends Balancer.Member {
    /** These types have the same encoding as those of grpc.health.v1, which saves a dependency. */
    private static final MethodDescriptor<Empty, Int32Value> CHECK = MethodDescriptor
            .newBuilder(ProtoUtils.marshaller(Empty.getDefaultInstance()),
                    ProtoUtils.marshaller(Int32Value.getDefaultInstance()))
            .setType(MethodDescriptor.MethodType.UNARY).setFullMethodName("grpc.health.v1.Health/Check").build();
    private static final int SERVING = 1;
    /** The interval between attempts to open a stream limits the cost of a server that rejects them. */
    private static final long REOPEN_NANOS = 250_000_000;
    /** A node goes without links for this time after one has failed to open. A proxy is the usual reason. */
    private static final long RELINK_NANOS = TimeUnit.MINUTES.toNanos(10);
    /** With this many streams, one client can fill half of the multiplexed calls that a server allows. */
    private static final int MAX_STREAMS = 4;
    private static final int CONNECT_TICKS = 40;
    private static final int WITNESS_TICKS = 3 * Cluster.TICKS_PER_SECOND;
    private static final int PARTLY_DOWN_TICKS = 60 * Cluster.TICKS_PER_SECOND;
    private static final int STUCK_TICKS = 4;
    /** After this many abandoned attempts, each one gets twice as long, so that a slow call can finish. */
    private static final int SHORT_ATTEMPTS = 6;
    private static final int PROBES_PER_BURST = 3;
    private static final int MAX_PROBES = 12;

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
    private final Endpoint endpoint;
    private ManagedChannel channel;
    private final List<Mux> streams = new ArrayList<>(); // oldest first
    private long nextOpen = System.nanoTime();
    private long nextLink = nextOpen;
    private final List<Probe> probes = new ArrayList<>(); // those in flight, oldest first
    private Witness witness;
    private boolean slow; // Something was overdue in this tick.
    private int slowTicks;
    private int partlyDownTicks; // how much longer the connection counts as partly down
    private int probeTicks; // ticks since the last health check started
    private int failedProbes;
    private boolean closed;

    Node(Cluster cluster, InetSocketAddress address, Endpoint endpoint) {
        this.cluster = cluster;
        this.address = address;
        this.endpoint = endpoint;
        channel = cluster.newChannel(address, endpoint.address);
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
            Q request, int responses, String traceparent) {
        ClientCall<Q, R> call = channel.newCall(method, options);
        call.start(listener, cluster.headers(traceparent));
        call.request(responses);
        if (request != null) {
            call.sendMessage(request);
            call.halfClose();
        }
        return call;
    }

    void send(Attempt attempt) {
        if (cluster.multiplexing && attempt.call.rpc.method().getType() == MethodDescriptor.MethodType.UNARY) {
            Mux mux = streamWithRoom();
            if (mux == null) {
                openStream(attempt.start);
            } else if (mux.offer(attempt)) {
                return;
            }
        }
        sendUnary(attempt);
    }

    /** Opens a stream unless one has room, so that the node can send announcements. */
    void keepStreamOpen() {
        if (streamWithRoom() == null) {
            openStream(System.nanoTime());
        }
    }

    /** Starts to open a link for a stream, or returns null if the stream must carry its own records. */
    Link openLink(ByteString ticket, Link.Listener listener) {
        if (ticket.size() != Link.TICKET_BYTES || System.nanoTime() - nextLink < 0) {
            return null;
        }

        var link = new Link(new NioSocketChannel(), cluster.loop, ticket, listener);
        link.connect(address, cluster.linkTls == null ? null : cluster.linkTls.newHandler(endpoint));
        return link;
    }

    void onLinkRefused() {
        nextLink = System.nanoTime() + RELINK_NANOS;
    }

    void onAnnouncement(Announcement latest) {
        cluster.setAnnouncement(this, latest);
    }

    /** The fixed order keeps the frames large, and lets the later streams become idle when they are not needed. */
    private Mux streamWithRoom() {
        for (Mux mux : streams) {
            if (!mux.draining() && !mux.full()) {
                return mux;
            }
        }
        return null;
    }

    private void openStream(long now) {
        streams.removeIf(Mux::draining);
        if (state == State.SERVING && streams.size() < MAX_STREAMS && now - nextOpen >= 0) {
            nextOpen = now + REOPEN_NANOS;
            streams.add(new Mux(this, cluster.loop));
        }
    }

    void sendUnary(Attempt attempt) {
        Call<?, ?> call = attempt.call;
        var listener = new ClientCall.Listener<ByteString>() {
            ByteString response; // Traverse sends several messages, and parsing them as one merges them.

            @Override
            public void onMessage(ByteString message) {
                received = true;
                response = response == null ? message : response.concat(message);
            }

            @Override
            public void onClose(Status status, Metadata trailers) {
                if (status.isOk() && response != null) {
                    attempt.onResponse(response);
                } else {
                    attempt.onFailure(status.isOk() ? LianaException.of(Code.INTERNAL, "the response is missing")
                            : LianaException.of(status, trailers));
                }
            }
        };
        long remaining = call.remainingNanos(System.nanoTime());
        var options = CallOptions.DEFAULT.withDeadlineAfter(remaining, TimeUnit.NANOSECONDS);
        var unary = open(call.rpc.method(), options, listener, call.request.toByteString(), Integer.MAX_VALUE,
                call.observation.traceparent());
        attempt.onCancel = () -> unary.cancel("the call has ended", null);
    }

    /** Starts a health check, unless one is in flight. */
    void probe() {
        if (probes.isEmpty() && !closed) {
            startProbe();
        }
    }

    private void startProbe() {
        var probe = new Probe();
        probes.add(probe);
        probeTicks = 0;
        probe.call = check(channel, probe);
    }

    private ClientCall<?, ?> check(Channel via, ClientCall.Listener<Int32Value> listener) {
        ClientCall<Empty, Int32Value> call = via.newCall(CHECK, CallOptions.DEFAULT);
        call.start(listener, cluster.headers(null));
        call.request(2);
        call.sendMessage(Empty.getDefaultInstance());
        call.halfClose();
        return call;
    }

    /** Reports whether a health check got no response. The error is null after a success. */
    private static boolean unreachable(LianaException e) {
        return e != null && e.code() == Code.UNAVAILABLE && e.reason().isEmpty();
    }

    /** Notes how long an attempt has waited, and reports whether to abandon it. */
    boolean reportWait(int ticks, int abandonedAttempts) {
        slow |= ticks >= Cluster.PROBE_AFTER_TICKS;
        int doublings = Math.max(0, abandonedAttempts + 1 - SHORT_ATTEMPTS);
        return partlyDownTicks > 0 && ticks >= STUCK_TICKS << doublings;
    }

    /** Opens a witness, unless there is a recent one. */
    void openWitness() {
        if (witness == null || witness.ticks >= WITNESS_TICKS) {
            closeWitness();
            witness = new Witness();
            check(witness.channel, witness);
        }
    }

    boolean witnessResponded() {
        return witness != null && witness.responded;
    }

    void closeWitness() {
        if (witness != null) {
            witness.channel.shutdownNow();
            witness = null;
        }
    }

    /** Closes the streams of a node that is not serving, and checks such a node or one whose check is due. */
    void tick(boolean checkDue) {
        if (state != State.SERVING) {
            List.copyOf(streams).forEach(Mux::drain);
            streams.clear();
        }

        probeTicks++;
        detectPartialFailure();
        List.copyOf(streams).forEach(Mux::tick);
        if (witness != null) {
            witness.ticks++;
        }

        if (state == State.UNREACHABLE && !probes.isEmpty() && probes.getFirst().ticks >= CONNECT_TICKS) {
            reset("the node did not respond to a new connection");
        } else if (checkDue || state != State.SERVING && (failedProbes < 8 || probeTicks >= 4)) {
            probe();
        }
    }

    private void detectPartialFailure() {
        partlyDownTicks = Math.max(0, partlyDownTicks - 1);
        List.copyOf(probes).forEach(Probe::tick);
        slowTicks = slow ? slowTicks + 1 : 0;
        // After the first second, one burst per second keeps a long outage cheap.
        boolean due = slowTicks < Cluster.TICKS_PER_SECOND || slowTicks % Cluster.TICKS_PER_SECOND == 0;
        if (slow && due && channel.getState(false) == ConnectivityState.READY) {
            for (int i = 0; i < PROBES_PER_BURST && probes.size() < MAX_PROBES; i++) {
                startProbe();
            }
        }
        slow = false;
    }

    /** Replaces the connection, which fails its calls so that they are retried. */
    void reset(String reason) {
        channel.shutdownNow();
        if (witnessResponded()) {
            channel = witness.channel;
            witness = null;
        } else {
            channel = cluster.newChannel(address, endpoint.address);
        }
        silentTicks = 0;
        state = State.UNREACHABLE;
        detail = reason;
        streams.clear();
        probes.clear();
        probe();
    }

    void close() {
        closed = true;
        state = State.UNREACHABLE;
        probes.clear();
        closeWitness();
        channel.shutdownNow();
    }

    private final class Witness extends ClientCall.Listener<Int32Value> {
        final ManagedChannel channel = cluster.newChannel(address, endpoint.address);
        int ticks;
        boolean responded;

        @Override
        public void onClose(Status status, Metadata trailers) {
            responded = status.isOk() || !unreachable(LianaException.of(status, trailers));
        }
    }

    private final class Probe extends ClientCall.Listener<Int32Value> {
        ClientCall<?, ?> call;
        int ticks; // since it started or was overtaken
        private boolean overtaken; // A later health check has been answered.
        private boolean serving;

        /** It restarts the count, because a node that resumes answers its old checks in any order. */
        void overtake() {
            if (!overtaken) {
                overtaken = true;
                ticks = 0;
            }
        }

        void tick() {
            ticks++;
            if (!overtaken) {
                slow |= ticks >= Cluster.PROBE_AFTER_TICKS;
            } else if (ticks >= STUCK_TICKS) {
                partlyDownTicks = PARTLY_DOWN_TICKS;
                probes.remove(this);
                call.cancel("the health check is stuck", null);
            }
        }

        @Override
        public void onMessage(Int32Value status) {
            serving = status.getValue() == SERVING;
        }

        @Override
        public void onClose(Status status, Metadata trailers) {
            int position = probes.indexOf(this);
            probes.remove(this);
            if (position < 0 || overtaken) {
                return;
            }

            checkedAt = System.nanoTime();
            LianaException e = status.isOk() ? null : LianaException.of(status, trailers);
            if (unreachable(e)) {
                state = State.UNREACHABLE;
                detail = e.text();
                failedProbes++;
                channel.resetConnectBackoff(); // gRPC would wait for up to two minutes before it reconnects.
                return;
            }

            probes.subList(0, position).forEach(Probe::overtake);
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
