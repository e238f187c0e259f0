package io.github.lianadb.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import com.google.protobuf.Message;
import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.liana.v1.Consistency;
import io.github.lianadb.liana.v1.ReadLevel;
import io.github.lianadb.liana.v1.TraverseResponse;
import io.github.lianadb.liana.v1.WriteHint;
import io.github.lianadb.liana.v1.WriterCall;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Function;

/**
 * One call with all of its attempts. Its state belongs to the I/O thread until it has finished. The result is then
 * converted on the waiting thread or on the callback executor, so that no user code runs on the I/O thread.
 */
final class Call<R, T> extends CompletableFuture<T> implements Task {
    final Rpc rpc;
    /** A platform thread waits for the call. Unlike virtual threads, those come from a small pool. */
    final boolean holdsThread;
    final Observation observation;
    private final Scope scope;
    private final Tokens tokens; // It is null without a session.
    private final Cluster cluster;
    private final Message original;
    private final Function<R, T> convert;
    private final CompletableFuture<Void> handoff; // It wakes a blocking caller, and is otherwise null.
    private final long start = System.nanoTime();
    private final Progress progress;
    private final Batch batch;

    Message request;
    private Attempt current; // It is the attempt in flight, or null.
    private Attempt hedge; // It repeats the current attempt on another node, or is null.
    private Future<?> hedgeTimer;
    private Node failedNode;
    private Future<?> deadlineTimer;
    private Future<?> retryTimer;
    private int retries;
    private int abandonedAttempts;
    private boolean shardDown; // A node has answered with SHARD_DOWN.
    private Tokens.Token sentToken; // It is null if the session does not apply to this call.
    private WriterCall writer;
    private boolean pooledWriter;
    private boolean finished;
    private Message response;
    private LianaException error;

    Call(Scope scope, Rpc rpc, Message request, Function<R, T> convert, boolean blocking) {
        this.scope = scope.withCurrentSession();
        this.cluster = scope.cluster();
        this.tokens = this.scope.tokens();
        this.rpc = rpc;
        this.original = request;
        this.convert = convert;
        holdsThread = blocking && !Thread.currentThread().isVirtual();
        handoff = blocking ? new CompletableFuture<>() : null;
        progress = rpc.write() ? new Progress() : null;
        batch = Batch.of(request);
        if (tokens != null && (rpc.token() != null || rpc.consistency() != null)) {
            sentToken = tokens.current();
        }
        this.request = withToken(sentToken == null ? "" : sentToken.text());
        observation = Observation.start(cluster.observer, rpc.method().getFullMethodName());
    }

    /** Returns the original request with the consistency options, and with a token in addition to its own. */
    private Message withToken(String token) {
        if (rpc.token() != null && (sentToken != null || !token.isEmpty())) {
            // An empty session sends "." in a write, which asks the server for a token.
            String joined = join(ownToken(), token);
            return original.toBuilder().setField(rpc.token(), joined.isEmpty() ? "." : joined).build();
        }

        boolean hasOptions = scope.linearizable() || scope.maxStalenessMillis() != 0 || !token.isEmpty();
        if (rpc.consistency() != null && hasOptions) {
            var c = ((Consistency) original.getField(rpc.consistency())).toBuilder().setToken(join(ownToken(), token));
            if (scope.linearizable()) {
                c.setLevel(ReadLevel.LINEARIZABLE).clearMaxStalenessMs();
            } else if (c.getLevel() != ReadLevel.LINEARIZABLE && c.getMaxStalenessMs() == 0) {
                c.setMaxStalenessMs(scope.maxStalenessMillis());
            }
            return original.toBuilder().setField(rpc.consistency(), c.build()).build();
        }
        return original;
    }

    private String ownToken() {
        return rpc.token() != null ? (String) original.getField(rpc.token())
                : ((Consistency) original.getField(rpc.consistency())).getToken();
    }

    private static String join(String a, String b) {
        return a.isEmpty() ? b : b.isEmpty() ? a : a + "." + b;
    }

    long remainingNanos() {
        return start + scope.timeoutNanos() - System.nanoTime();
    }

    @Override
    public void start() {
        deadlineTimer = cluster.loop.schedule(this::expire, remainingNanos(), NANOSECONDS);
        cluster.limit.enter(this);
    }

    /** Makes the first attempt, once the limit allows it. */
    void begin() {
        if (rpc.writer() != null && original.hasField(rpc.writer())) {
            writer = (WriterCall) original.getField(rpc.writer());
        } else if (rpc.writer() != null && !rpc.hasRequestId(original)) {
            writer = cluster.takeWriter();
            pooledWriter = true;
        }
        attempt();
    }

    private void expire() {
        if (current != null) {
            forgetRoute(current.node);
        }
        abort(cluster.timeoutError(this, scope.timeoutNanos(), error));
    }

    @Override
    public void attempt() {
        if (remainingNanos() <= 0) {
            expire();
            return;
        }

        Node leader = rpc.hint() == null ? null : cluster.routes.leader(original);
        Node node = cluster.pick(this, original, !rpc.write(), leader, failedNode);
        if (node == null) {
            return;
        }

        if (writer != null) {
            long age = Integer.toUnsignedLong(writer.getAgeMillis()) + (System.nanoTime() - start) / 1_000_000;
            var aged = writer.toBuilder().setAgeMillis((int) Math.min(age, 0xffffffffL)).build();
            request = request.toBuilder().setField(rpc.writer(), aged).build();
        }

        current = new Attempt(this, node);
        if (rpc.hedged() && cluster.hasSeveralNodes()) {
            hedgeTimer = cluster.loop.schedule(this::sendHedge, cluster.hedging.delayNanos(rpc), NANOSECONDS);
        }
        send(current);
    }

    @Override
    public void tick() {
        if (current == null) {
            return;
        }

        current.ticks++;
        boolean stuck = current.node.reportWait(current.ticks, abandonedAttempts);
        if (!stuck) {
            return;
        }

        abandonedAttempts++;
        failedNode = current.node;
        forgetRoute(failedNode);
        endAttempt();

        if (!record(LianaException.of(Code.UNAVAILABLE, "a node behind the proxy did not respond"), true)) {
            finish();
        } else {
            attempt();
        }
    }

    private void sendHedge() {
        Node other = cluster.pickForHedge(original, current.node);
        if (other != null) {
            hedge = new Attempt(this, other);
            send(hedge);
        }
    }

    private void send(Attempt attempt) {
        try {
            attempt.node.send(attempt);
        } catch (RuntimeException e) {
            abort(LianaException.internal(e));
        }
    }

    /** Cancels whatever is left of the current attempt and its hedge. */
    private void endAttempt() {
        current.cancel();
        current = null;
        if (hedgeTimer != null) {
            hedgeTimer.cancel(false);
        }
        if (hedge != null) {
            hedge.cancel();
            hedge = null;
        }
    }

    void onResponse(Attempt attempt, Message received) {
        if (batch != null && !batch.record(received)) {
            onFailure(attempt, LianaException.of(Code.INTERNAL, "the response has the wrong number of results"));
            return;
        }

        if (attempt == hedge) {
            cluster.avoid(current.node);
        }
        if (rpc.hedged()) {
            cluster.hedging.observe(rpc, System.nanoTime() - current.start);
        }
        endAttempt();

        if (rpc.hint() != null && received.hasField(rpc.hint())) {
            cluster.routes.learn(original, attempt.node, (WriteHint) received.getField(rpc.hint()));
        } else {
            forgetRoute(attempt.node);
        }

        if (sentToken != null) {
            recordToken(received instanceof TraverseResponse r ? r.getEnd().getToken()
                    : (String) received.getField(rpc.responseToken()));
        }

        LianaException cause = batch == null ? null : batch.retryCause();
        if (cause == null) {
            response = received;
            cluster.limit.answered();
            finish();
            return;
        }

        if (received.getField(rpc.responseToken()) instanceof String token && !token.isEmpty()) {
            request = withToken(token); // The next token then also covers this attempt.
        }
        retry(cause);
    }

    void onFailure(Attempt attempt, LianaException e) {
        if (attempt == hedge) {
            return; // The first request may still succeed.
        }

        failedNode = attempt.node;
        endAttempt();

        boolean retryable = record(e, true);
        if (retryable) {
            forgetRoute(failedNode);
            failedNode.probe();
        } else if (!e.temporary() && e.code() != Code.DEADLINE_EXCEEDED) {
            cluster.limit.answered();
        }

        if (sentToken != null && e instanceof LianaException.InversePending) {
            recordToken(e.metadata().getOrDefault("token", ""));
        }

        if (rejectsSession(e)) {
            tokens.discard(sentToken.version());
            sentToken = new Tokens.Token(0, "");
            request = withToken("");
            // If an earlier attempt may have been applied, only the same sequence number prevents a duplicate.
            if (pooledWriter && progress.stage == Progress.Stage.NOT_APPLIED && !hasBatchResponse()) {
                writer = writer.toBuilder().setSequence(writer.getSequence() + 1).build();
            }
            attempt();
        } else if (retryable) {
            retry(e);
        } else {
            finish();
        }
    }

    /** Lets the next write to this shard go to any node. */
    private void forgetRoute(Node node) {
        if (rpc.hint() != null) {
            cluster.routes.forget(original, node);
        }
    }

    private boolean hasBatchResponse() {
        return batch != null && batch.response() != null;
    }

    /** Records a failure, and reports whether a retry is safe and could help. */
    private boolean record(LianaException e, boolean sent) {
        error = e;
        if (progress == null) {
            return e.temporary();
        }
        progress.record(e, sent);
        if (batch == null) {
            return progress.canRetry();
        }
        batch.record(e, sent);
        return batch.retryCause() != null;
    }

    private boolean rejectsSession(LianaException e) {
        if (sentToken == null || sentToken.text().isEmpty() || !ownToken().isEmpty()) {
            return false;
        }
        String field = e instanceof LianaException.Invalid ? e.metadata().get("field") : null;
        return "token".equals(field) || "consistency.token".equals(field)
                || !rpc.write() && e instanceof LianaException.WrongCluster;
    }

    private void recordToken(String token) {
        tokens.update(sentToken.version(), token);
    }

    private void retry(LianaException cause) {
        // One node may just be cut off from the shard, so the call ends only when a second one agrees.
        if (cause.reason().equals("SHARD_DOWN")) {
            if (shardDown) {
                finish();
                return;
            }
            shardDown = true;
        }

        long delay = Task.backoffNanos(retries++, cause);
        if (delay >= remainingNanos()) {
            finish();
        } else {
            retryTimer = cluster.loop.schedule(this::attempt, delay, NANOSECONDS);
        }
    }

    @Override
    public void abort(LianaException cause) {
        if (finished) {
            return;
        }
        boolean inFlight = current != null;
        if (inFlight) {
            endAttempt();
        }
        record(cause, inFlight);
        finish();
    }

    private void finish() {
        finished = true;
        if (deadlineTimer != null) {
            deadlineTimer.cancel(false);
            cluster.remove(this, pooledWriter ? writer : null);
            cluster.limit.leave(this);
        }
        if (retryTimer != null) {
            retryTimer.cancel(false);
        }

        if (handoff != null) {
            handoff.complete(null);
            return;
        }

        cluster.callback(() -> {
            try {
                complete(observedResult());
            } catch (RuntimeException | Error e) {
                completeExceptionally(e);
            }
        });
    }

    private T observedResult() {
        Throwable failure = null;
        try {
            return result();
        } catch (RuntimeException | Error e) {
            failure = e;
            throw e;
        } finally {
            observation.end(failure);
        }
    }

    @SuppressWarnings("unchecked") // The response has the type of the method that the call was created for.
    private T result() {
        if (sentToken != null && rpc.write()) {
            tokens.publish();
        }
        Message message = batch == null ? response : batch.response();
        if (message == null) {
            LianaException e = progress == null ? error : progress.error();
            e.fillInStackTrace(); // The stack of the I/O thread would not show who made the call.
            throw e;
        }
        return convert.apply((R) message);
    }

    /** Waits for the result of a blocking call. */
    T await() {
        Cluster.await(handoff, () -> cluster.cancel(this));
        return observedResult();
    }

    @Override
    public boolean cancel(boolean mayInterrupt) {
        boolean canceled = super.cancel(mayInterrupt);
        cluster.cancel(this);
        return canceled;
    }
}
