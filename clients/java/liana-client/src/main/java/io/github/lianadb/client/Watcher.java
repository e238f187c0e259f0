package io.github.lianadb.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.liana.v1.ChangesGrpc;
import io.github.lianadb.liana.v1.WatchRequest;
import io.github.lianadb.liana.v1.WatchResponse;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Metadata;
import io.grpc.Status;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Future;
import java.util.function.Consumer;

/**
 * Reads a change stream, and reopens it with the latest resume token after a failure. It requests a batch only when
 * its consumer asks for one, so a slow consumer causes no buffering. Its state belongs to the I/O thread.
 */
final class Watcher extends ClientCall.Listener<WatchResponse> implements Task {
    private static final int DEFAULT_HEARTBEAT_MILLIS = 5000;

    final Cluster cluster;
    /** The result of the first request for a batch, which the constructor makes. */
    final CompletableFuture<WatchResponse> first = new CompletableFuture<>();
    private final long timeoutNanos;
    private final Observation observation;
    private final Tokens sessionTokens; // It is null outside a session.
    private String readToken = "";
    private WatchRequest request;
    private CompletableFuture<WatchResponse> waiter = first;
    private ClientCall<WatchRequest, WatchResponse> stream;
    private Node node;
    private Future<?> startTimer;
    private int retries;
    private int overdueTicks; // It is negative until the next batch is due.
    private int abandonedAttempts;
    private LianaException lastError;
    private volatile LianaException failure;
    private volatile boolean ended;

    Watcher(Scope scope, WatchRequest request) {
        this.cluster = scope.cluster();
        this.timeoutNanos = scope.timeoutNanos();
        this.sessionTokens = scope.withCurrentSession().tokens();
        this.request = request;
        observation = Observation.start(cluster.observer, ChangesGrpc.getWatchMethod().getFullMethodName());
        cluster.submit(this);
    }

    /** Requests the next batch, which is null at the end. The previous request must have completed. */
    CompletableFuture<WatchResponse> next() {
        var batch = new CompletableFuture<WatchResponse>();
        Runnable take = () -> {
            waiter = batch;
            if (ended) {
                end(failure);
            } else if (stream == null) {
                attempt();
            } else {
                stream.request(1);
            }
        };
        if (!cluster.execute(take)) {
            take.run(); // The cluster has ended every task before it stops its thread.
        }
        return batch;
    }

    CompletableFuture<Void> forEach(Consumer<ChangeBatch> handler) {
        var done = new CompletableFuture<Void>();
        done.whenComplete((_, _) -> cluster.cancel(this));
        consume(first, handler, done);
        return done;
    }

    private void consume(CompletableFuture<WatchResponse> next, Consumer<ChangeBatch> handler,
            CompletableFuture<Void> done) {
        next.whenComplete((batch, error) -> cluster.callback(() -> {
            try {
                if (error != null) {
                    done.completeExceptionally(error);
                } else if (batch == null || done.isDone()) {
                    done.complete(null);
                } else {
                    handler.accept(ChangeBatch.fromProto(batch));
                    consume(next(), handler, done);
                }
            } catch (RuntimeException | Error e) {
                done.completeExceptionally(new CompletionException(e));
            }
        }));
    }

    @Override
    public void start() {
        cluster.monitor(this);
        startTimer = cluster.loop.schedule(
                () -> abort(cluster.timeoutError(this, timeoutNanos, lastError)), timeoutNanos, NANOSECONDS);
        attempt();
    }

    @Override
    public void attempt() {
        Node next = ended ? null : cluster.pick(this, null, false, null, node, System.nanoTime());
        if (next == null) {
            return;
        }
        node = next;
        overdueTicks = 0;
        try {
            stream = node.open(ChangesGrpc.getWatchMethod(), CallOptions.DEFAULT, this, request, 1,
                    observation.traceparent());
            node.calls++;
        } catch (RuntimeException e) {
            abort(LianaException.internal(e));
        }
    }

    @Override
    public void tick() {
        if (stream == null || waiter == null) {
            return;
        }
        overdueTicks++;
        if (node.reportWait(overdueTicks, abandonedAttempts)) {
            abandonedAttempts++;
            stream.cancel("a node behind the proxy did not respond", null); // onClose resumes the watch.
        }
    }

    @Override
    public void onMessage(WatchResponse batch) {
        if (ended) {
            return;
        }
        node.received = true;
        int heartbeatMillis = request.getHeartbeatMs() == 0 ? DEFAULT_HEARTBEAT_MILLIS : request.getHeartbeatMs();
        overdueTicks = -heartbeatMillis / Cluster.TICK_MILLIS;
        abandonedAttempts = 0;
        startTimer.cancel(false);
        if (!batch.getResumeToken().isEmpty() && !batch.getResumeToken().equals(request.getResumeToken())) {
            request = request.toBuilder().setResumeToken(batch.getResumeToken()).clearStart().clearCompleteAfter()
                    .build();
            retries = 0;
        }

        // Only the first message of a stream has the token. A read replaces it with one that covers only the earlier
        // changes, so each batch adds it to the session again.
        if (!batch.getToken().isEmpty()) {
            readToken = batch.getToken();
        }
        if (sessionTokens != null && batch.getChangesCount() > 0 && !readToken.isEmpty()) {
            sessionTokens.add(readToken);
        }

        var taker = waiter;
        waiter = null;
        taker.complete(batch.toBuilder().setResumeToken(request.getResumeToken()).setToken(readToken).build());
    }

    @Override
    public void onClose(Status status, Metadata trailers) {
        stream = null;
        node.calls--;
        if (ended) {
            return;
        }

        LianaException e = status.isOk() ? null : LianaException.of(status, trailers);
        if (e == null && !request.getUntilCaughtUp()) { // A proxy can end a stream without an error.
            e = LianaException.of(Code.UNAVAILABLE, "the server ended the watch");
        }
        if (e == null || !e.temporary() && !e.reason().equals("SLOW_WATCHER")) {
            end(e);
            return;
        }

        lastError = e;
        node.probe();
        if (waiter != null) {
            cluster.loop.schedule(this::attempt, Task.backoffNanos(retries++, e), NANOSECONDS);
        }
    }

    @Override
    public void abort(LianaException cause) {
        if (!ended) {
            end(cause);
        }
    }

    private void end(LianaException cause) {
        failure = cause;
        if (!ended && startTimer != null) {
            startTimer.cancel(false);
            cluster.stopMonitoring(this);
            cluster.stopWaiting(this);
            if (stream != null) {
                stream.cancel("the watch has ended", null);
            }
        }

        if (!ended && observation.call() != null) {
            // Closing a watch is the normal way to end it.
            boolean failed = cause != null && cause.code() != Code.CANCELLED;
            cluster.callback(() -> observation.end(failed ? cause : null));
        }
        ended = true;

        if (waiter != null && cause != null) {
            waiter.completeExceptionally(cause);
        } else if (waiter != null) {
            waiter.complete(null);
        }
    }
}
