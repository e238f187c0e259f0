package io.github.lianadb.client;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.client.NodeHealth.State;
import io.github.lianadb.liana.v1.Announcement;
import io.github.lianadb.liana.v1.WriterCall;
import io.grpc.ChannelCredentials;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.TlsChannelCredentials;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import io.grpc.netty.shaded.io.netty.channel.EventLoop;
import io.grpc.netty.shaded.io.netty.channel.MultiThreadIoEventLoopGroup;
import io.grpc.netty.shaded.io.netty.channel.nio.NioIoHandler;
import io.grpc.netty.shaded.io.netty.channel.socket.nio.NioSocketChannel;
import io.grpc.netty.shaded.io.netty.util.NetUtil;
import io.grpc.netty.shaded.io.netty.util.concurrent.DefaultThreadFactory;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.UnknownHostException;
import java.security.SecureRandom;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Predicate;
import java.util.stream.Collectors;

/**
 * Balances calls over the nodes, and finds nodes that have failed.
 *
 * <p>One I/O thread runs the sockets, timers and retries, and owns the state of all nodes and calls. A call therefore
 * changes threads once in each direction and takes no locks. User code never runs on that thread. A call gets timers
 * and ticks only if it is slow; see {@link YoungCalls}.
 *
 * <p>A paused node leaves its socket open, and a timeout cannot distinguish it from a slow call. The cluster therefore
 * sends health checks while a node is silent, and replaces the connection if the node stays silent while another one
 * responds. It counts ticks instead of measuring time, so that a pause of this process is not taken for a failure.
 *
 * <p>If no node responds, the connections themselves may be dead, as after a NAT timeout. Each silent node then opens
 * a second connection, called a witness. It replaces the first one only if it responds while that stays silent.
 */
final class Cluster {
    static final int MAX_NODES = 1024;
    static final int TICK_MILLIS = 125;
    static final int PROBE_AFTER_TICKS = 3;
    private static final int RESET_AFTER_TICKS = 10;
    private static final int IDLE_AFTER_TICKS = 20;
    private static final int RESOLVE_TICKS = 240;
    static final int TICKS_PER_SECOND = 1000 / TICK_MILLIS;
    private static final Metadata.Key<String> AUTHORIZATION =
            Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
    private static final Metadata.Key<String> PACKED_STRINGS =
            Metadata.Key.of("liana-packed-strings", Metadata.ASCII_STRING_MARSHALLER);
    private static final Metadata.Key<String> TRACEPARENT =
            Metadata.Key.of("traceparent", Metadata.ASCII_STRING_MARSHALLER);

    final EventLoop loop;
    final CallLimit limit;
    final YoungCalls youngCalls;
    final HedgePolicy hedging = new HedgePolicy();
    final RouteTable routes = new RouteTable();
    final boolean multiplexing;
    final CallObserver observer; // It may be null.
    final LinkTls linkTls; // It is null without TLS.
    private final ChannelCredentials credentials;
    private final String apiKey;
    private final List<Endpoint> endpoints = new ArrayList<>();
    private final ExecutorService resolver = Executors.newCachedThreadPool(new DefaultThreadFactory("liana-dns", true));
    private final ForkJoinPool ownPool = newCallbackPool();
    private final Executor callbacks;

    private final List<Node> nodes = new ArrayList<>();
    private final Balancer<Node> balancer = new Balancer<>(nodes);
    private final List<ManagedChannel> channels = new ArrayList<>(); // those that may not have terminated yet
    private final Set<Task> tasks = new HashSet<>(); // watches and slow calls
    private final Set<Task> waiting = new LinkedHashSet<>();
    /** It is a stack, so that as few writers as possible are in use and the servers can forget the others. */
    private final ArrayDeque<WriterCall> idleWriters = new ArrayDeque<>();
    private final SecureRandom random = new SecureRandom();
    private long ticks;
    private long lastBusyTick = -IDLE_AFTER_TICKS;
    private boolean closed;

    Cluster(LianaClient.Builder config) {
        if (config.addresses.isEmpty() || config.addresses.size() > MAX_NODES) {
            throw new IllegalArgumentException("addresses: must have 1 to " + MAX_NODES + " host:port elements");
        }

        boolean loopbackOnly = !config.apiKey.isEmpty() && config.tls == null && !config.allowInsecureApiKey;
        for (int i = 0; i < config.addresses.size(); i++) {
            endpoints.add(new Endpoint(i, config.addresses.get(i), loopbackOnly));
        }
        credentials = config.tls != null ? config.tls : InsecureChannelCredentials.create();
        apiKey = config.apiKey;
        observer = config.observer;
        multiplexing = config.multiplexing;
        callbacks = config.callbackExecutor != null ? config.callbackExecutor : ownPool;

        for (Endpoint endpoint : endpoints) {
            // This reports an unusable certificate or host name to the caller instead of the I/O thread.
            NettyChannelBuilder.forAddress(new InetSocketAddress(endpoint.port), credentials)
                    .overrideAuthority(endpoint.address);
        }
        linkTls = config.tls == null ? null : new LinkTls((TlsChannelCredentials) config.tls);

        var threads = new DefaultThreadFactory("liana-io", true);
        loop = new MultiThreadIoEventLoopGroup(1, threads, NioIoHandler.newFactory()).next();
        limit = new CallLimit(config.maxWaitingCalls);
        youngCalls = new YoungCalls(loop);
        loop.execute(() -> endpoints.forEach(this::resolve));
        loop.scheduleWithFixedDelay(this::tick, TICK_MILLIS, TICK_MILLIS, MILLISECONDS);
    }

    /** The pool adds a thread while a callback waits for a call or a future, so such callbacks cannot exhaust it. */
    private static ForkJoinPool newCallbackPool() {
        ClassLoader loader = Thread.currentThread().getContextClassLoader();
        return new ForkJoinPool(Math.max(4, Runtime.getRuntime().availableProcessors()), pool -> {
            var thread = new ForkJoinWorkerThread(pool) {};
            thread.setName("liana-callback");
            thread.setContextClassLoader(loader);
            return thread;
        }, null, true);
    }

    // Any thread may call the methods from here to close.

    /** Runs an action on the I/O thread, or returns false if that has stopped. */
    boolean execute(Runnable action) {
        try {
            loop.execute(action);
            return true;
        } catch (RejectedExecutionException e) {
            return false;
        }
    }

    void submit(Task task) {
        boolean accepted = execute(() -> {
            if (closed) {
                task.abort(closedError());
            } else {
                lastBusyTick = ticks;
                task.start();
            }
        });
        if (!accepted) {
            task.abort(closedError());
        }
    }

    void cancel(Task task) {
        execute(() -> task.abort(LianaException.of(Code.CANCELLED, "the call was canceled")));
    }

    void callback(Runnable action) {
        try {
            callbacks.execute(action);
        } catch (RejectedExecutionException e) {
            ForkJoinPool.commonPool().execute(action); // Otherwise the future would never complete.
        }
    }

    void checkMayBlock() {
        if (loop.inEventLoop()) {
            throw new IllegalStateException("a blocking call on the client's I/O thread would never return;"
                    + " use a callbackExecutor that runs tasks on its own threads");
        }
    }

    /** Waits until a future is done. After an interrupt, it runs an action that must make that happen soon. */
    static void await(CompletableFuture<?> future, Runnable onInterrupt) {
        try {
            future.get();
        } catch (InterruptedException e) {
            onInterrupt.run();
            future.exceptionally(failure -> null).join();
            Thread.currentThread().interrupt();
        } catch (ExecutionException e) {
            // The caller reads the result.
        }
    }

    List<NodeHealth> health(long timeoutNanos) {
        checkMayBlock();
        long start = System.nanoTime();
        var result = new CompletableFuture<List<NodeHealth>>();
        if (!execute(() -> {
            nodes.forEach(Node::probe);
            reportHealth(start, timeoutNanos, result);
        })) {
            throw closedError();
        }
        List<NodeHealth> health = result.join();
        if (health == null) {
            throw closedError();
        }
        return health;
    }

    void close() {
        checkMayBlock();
        execute(() -> {
            if (!closed) {
                closed = true;
                youngCalls.releaseAll();
                List.copyOf(tasks).forEach(task -> task.abort(closedError()));
                nodes.forEach(Node::close);
                resolver.shutdownNow();
                // The delay lets the shorter timer of a running health check expire.
                loop.schedule(() -> stopWhenTerminated(500), 10, MILLISECONDS);
            }
        });
        loop.terminationFuture().awaitUninterruptibly();
        ownPool.shutdown();
    }

    /** gRPC needs the I/O thread to close its channels. */
    private void stopWhenTerminated(int attempts) {
        if (attempts == 0 || channels.stream().allMatch(ManagedChannel::isTerminated)) {
            loop.parent().shutdownGracefully(0, 1, SECONDS);
        } else {
            loop.schedule(() -> stopWhenTerminated(attempts - 1), 10, MILLISECONDS);
        }
    }

    private static LianaException closedError() {
        return LianaException.of(Code.CANCELLED, "the client is closed");
    }

    private void reportHealth(long start, long timeoutNanos, CompletableFuture<List<NodeHealth>> result) {
        if (closed) {
            result.complete(null);
        } else if (System.nanoTime() - start < timeoutNanos && (nodes.stream().anyMatch(n -> n.checkedAt - start < 0)
                || endpoints.stream().anyMatch(e -> e.resolving && e.nodes.isEmpty()))) {
            loop.schedule(() -> reportHealth(start, timeoutNanos, result), 5, MILLISECONDS);
        } else {
            result.complete(snapshot(n -> n.checkedAt - start >= 0));
        }
    }

    private List<NodeHealth> snapshot(Predicate<Node> checked) {
        var health = new ArrayList<NodeHealth>();
        for (Endpoint endpoint : endpoints) {
            if (endpoint.nodes.isEmpty()) {
                health.add(new NodeHealth(endpoint.address, State.UNREACHABLE, endpoint.error));
            }
            for (Node n : endpoint.nodes) {
                String address = NetUtil.toSocketAddressString(n.address.getAddress().getHostAddress(), endpoint.port);
                health.add(checked.test(n) ? new NodeHealth(address, n.state, n.detail)
                        : new NodeHealth(address, State.UNREACHABLE, "the health check timed out"));
            }
        }
        return List.copyOf(health);
    }

    /** Returns the node for an attempt. If none is reachable, it returns null and retries the task when one is. */
    Node pick(Task task, Vertex listOwner, boolean read, Node leader, Node failed, long now) {
        if (leader != null && leader.is(State.SERVING)) {
            balancer.countWrite(leader);
            return leader;
        }
        Node node = balancer.pick(listOwner, read, n -> n.is(State.SERVING), failed, now);
        if (node == null) {
            // A node that is not serving may still serve some shards, or can at least return a more specific error.
            node = balancer.pick(listOwner, read, n -> n.is(State.NOT_SERVING), failed, now);
        }
        if (node == null) {
            waiting.add(task);
        }
        return node;
    }

    boolean hasSeveralNodes() {
        return nodes.size() > 1;
    }

    /** Returns another node for a slow read, or null if there is none or the budget is used up. */
    Node pickForHedge(Vertex listOwner, Node slow) {
        Predicate<Node> usable = n -> n != slow && n.is(State.SERVING);
        if (nodes.stream().noneMatch(usable) || !hedging.spend()) {
            return null;
        }
        return balancer.pick(listOwner, true, usable, null, System.nanoTime());
    }

    void avoid(Node slow) {
        balancer.avoid(slow, System.nanoTime());
    }

    void setAnnouncement(Node node, Announcement announcement) {
        balancer.setAnnouncement(node, announcement);
    }

    void wakeWaiting() {
        if (!waiting.isEmpty()) {
            List<Task> woken = List.copyOf(waiting);
            waiting.clear();
            woken.forEach(Task::attempt);
        }
    }

    LianaException timeoutError(Task task, long timeoutNanos, LianaException last) {
        String text = "the call timed out after " + timeoutNanos / 1_000_000 + " ms";
        if (waiting.contains(task)) {
            return LianaException.of(Code.UNAVAILABLE, text + ", because no node is reachable: " + snapshot(n -> true)
                    .stream().limit(5).map(n -> n.address() + ": " + n.detail()).collect(Collectors.joining("; ")));
        }
        return LianaException.of(Code.DEADLINE_EXCEEDED, last == null ? text : text + "; last error: " + last.text());
    }

    /** Lets a task receive the ticks, and an abort when the client closes. */
    void monitor(Task task) {
        tasks.add(task);
    }

    void stopMonitoring(Task task) {
        tasks.remove(task);
    }

    /** Forgets that a task is waiting for a node. */
    void stopWaiting(Task task) {
        if (!waiting.isEmpty()) { // The first hash code of an object is expensive.
            waiting.remove(task);
        }
    }

    /** Makes the writer of a call that has ended available to other calls. */
    void releaseWriter(WriterCall writer) {
        idleWriters.push(writer);
    }

    /** Returns the next call of an idle or new writer. */
    WriterCall takeWriter() {
        WriterCall last = idleWriters.poll();
        var next = last != null ? last.toBuilder()
                : WriterCall.newBuilder().setIdHigh(random.nextLong()).setIdLow(random.nextLong());
        return next.setSequence(next.getSequence() + 1).build();
    }

    Metadata headers(String traceparent) {
        var headers = new Metadata();
        headers.put(PACKED_STRINGS, "1");
        if (!apiKey.isEmpty()) {
            headers.put(AUTHORIZATION, "Bearer " + apiKey);
        }
        if (traceparent != null) {
            headers.put(TRACEPARENT, traceparent);
        }
        return headers;
    }

    /** TLS verifies the authority, which is the address that the user gave. */
    ManagedChannel newChannel(InetSocketAddress address, String authority) {
        ManagedChannel channel = NettyChannelBuilder.forAddress(address, credentials).overrideAuthority(authority)
                .eventLoopGroup(loop).channelType(NioSocketChannel.class).executor(loop)
                .disableRetry().maxInboundMessageSize(64 << 20)
                // A fixed window disables gRPC's bandwidth estimation, which sends a ping for almost every response.
                .flowControlWindow(4 << 20)
                // The server disconnects clients that ping more often than every 10 seconds.
                .keepAliveTime(15, SECONDS).keepAliveTimeout(10, SECONDS).build();
        channels.removeIf(ManagedChannel::isTerminated);
        channels.add(channel);
        return channel;
    }

    private void resolve(Endpoint endpoint) {
        if (endpoint.resolving || closed) {
            return;
        }
        endpoint.resolving = true;
        resolver.execute(() -> {
            try {
                List<InetAddress> ips = endpoint.resolve();
                execute(() -> update(endpoint, ips));
            } catch (UnknownHostException e) {
                execute(() -> { // The known nodes remain in use.
                    endpoint.resolving = false;
                    endpoint.error = e.toString();
                });
            }
        });
    }

    private void update(Endpoint endpoint, List<InetAddress> ips) {
        endpoint.resolving = false;
        if (closed) {
            return;
        }

        var added = new LinkedHashSet<>(ips);
        for (Node node : List.copyOf(endpoint.nodes)) {
            if (!added.remove(node.address.getAddress())) {
                node.close();
                endpoint.nodes.remove(node);
                nodes.remove(node);
            }
        }

        for (InetAddress ip : added) {
            var node = new Node(this, new InetSocketAddress(ip, endpoint.port), endpoint);
            endpoint.nodes.add(node);
            // A random order keeps clients from visiting the nodes in step.
            nodes.add(ThreadLocalRandom.current().nextInt(nodes.size() + 1), node);
        }
        balancer.regroup();
    }

    private void tick() {
        if (closed) {
            return;
        }

        ticks++;
        lastBusyTick = tasks.isEmpty() ? lastBusyTick : ticks;
        boolean busy = ticks - lastBusyTick < IDLE_AFTER_TICKS;

        boolean responding = nodes.stream().anyMatch(n -> n.received || n.responded);
        boolean anyServing = nodes.stream().anyMatch(n -> n.state == State.SERVING);
        boolean anySilent = false;
        for (Node n : nodes) {
            // If a node is not serving, its health checks do not count, so that calls that are stuck there move on.
            if (!busy || n.received || n.state == State.UNREACHABLE
                    || n.state == State.NOT_SERVING && (n.calls == 0 || !anyServing && n.responded)) {
                n.silentTicks = 0;
                n.closeWitness();
            } else if (responding || n.witnessResponded() || n.silentTicks < RESET_AFTER_TICKS - PROBE_AFTER_TICKS) {
                // If no node responds, the local network may be down. The count then stops early, so that all nodes
                // have time to respond when the network recovers.
                n.silentTicks++;
            } else {
                n.openWitness();
            }

            if (n.silentTicks >= RESET_AFTER_TICKS) {
                n.reset("the node stopped responding");
            }
            anySilent |= n.silentTicks >= PROBE_AFTER_TICKS;
            n.received = n.responded = false;
        }

        limit.tick();

        boolean newSecond = ticks % TICKS_PER_SECOND == 0;
        for (Node n : nodes) {
            n.tick(anySilent || busy && newSecond);
        }

        // A node without slots may get no calls, and the client would never learn that it has gained some.
        if (busy && balancer.routesReads()) {
            nodes.forEach(Node::keepStreamOpen);
        }

        List.copyOf(tasks).forEach(Task::tick);

        for (Endpoint e : endpoints) {
            if (!e.literal && newSecond && (ticks % RESOLVE_TICKS == 0 || e.nodes.isEmpty()
                    || e.nodes.stream().anyMatch(n -> n.state == State.UNREACHABLE))) {
                resolve(e);
            }
        }
    }
}
