package io.github.lianadb.client;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.Message;
import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.liana.v1.Consistency;
import io.github.lianadb.liana.v1.ReadLevel;
import io.github.lianadb.liana.v1.WriteHint;
import io.github.lianadb.liana.v1.WriterCall;
import java.io.IOException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Function;

/**
 * One call with all of its attempts. Its state belongs to the I/O thread until it has finished. That thread only
 * carries bytes: the calling thread encodes the request, and the waiting thread or the callback executor decodes and
 * converts the response. No user code runs on the I/O thread, and a large response delays no other call.
 */
final class Call<R, T> extends CompletableFuture<T> implements Task {
    final Rpc rpc;
    final Request request;
    /** A platform thread waits for the call. Unlike virtual threads, those come from a small pool. */
    final boolean holdsThread;
    final Observation observation;
    private final Scope scope;
    private final Tokens tokens; // It is null without a session.
    private final Cluster cluster;
    private final Function<R, T> convert;
    private final CompletableFuture<Void> handoff; // It wakes a blocking caller, and is otherwise null.
    private final long start = System.nanoTime();
    private final Progress progress;
    private final Batch batch;

    /** The call has its place in the {@link CallLimit}. */
    boolean begun;
    private Attempt current; // It is the attempt in flight, or null.
    private Attempt hedge; // It repeats the current attempt on another node, or is null.
    private Future<?> hedgeTimer;
    private Node failedNode;
    private Future<?> deadlineTimer; // It is null until the call is monitored.
    private Future<?> retryTimer;
    private int retries;
    private int abandonedAttempts;
    private boolean shardDown; // A node has answered with SHARD_DOWN.
    private Tokens.Token sentToken; // It is null if the session does not apply to this call.
    private WriterCall writer; // It is null if the call needs none.
    private boolean started;
    private boolean finished;
    private ByteString response;
    private LianaException error;

    Call(Scope scope, Request request, Function<R, T> convert, boolean blocking) {
        this.scope = scope.withCurrentSession();
        this.cluster = scope.cluster();
        this.tokens = this.scope.tokens();
        this.rpc = request.rpc;
        this.request = request;
        this.convert = convert;
        holdsThread = blocking && !Thread.currentThread().isVirtual();
        handoff = blocking ? new CompletableFuture<>() : null;
        progress = rpc.write() ? new Progress() : null;
        batch = request.batch;

        if (tokens != null && (rpc.tokenField() != Rpc.NO_FIELD || rpc.consistencyField() != Rpc.NO_FIELD)) {
            sentToken = tokens.current();
        }
        setToken(sentToken == null ? "" : sentToken.text());
        observation = Observation.start(cluster.observer, rpc.method().getFullMethodName());
    }

    /** Sets the token and the consistency options of the next attempts. */
    private void setToken(String token) {
        if (rpc.tokenField() != Rpc.NO_FIELD && (sentToken != null || !token.isEmpty())) {
            // An empty session sends "." in a write, which asks the server for a token.
            request.token = token.isEmpty() ? "." : token;
        } else if (rpc.consistencyField() != Rpc.NO_FIELD) {
            request.consistency = consistencyWith(token);
        }
    }

    /** Returns the options of a read, or null if it has none. */
    private Consistency consistencyWith(String token) {
        if (scope.linearizable()) {
            return Consistency.newBuilder().setToken(token).setLevel(ReadLevel.LINEARIZABLE).build();
        }
        if (token.isEmpty() && scope.maxStalenessMillis() == 0) {
            return null;
        }
        return Consistency.newBuilder().setToken(token).setMaxStalenessMs(scope.maxStalenessMillis()).build();
    }

    long remainingNanos(long now) {
        return start + scope.timeoutNanos() - now;
    }

    @Override
    public void start() {
        started = true;
        cluster.youngCalls.add(this, remainingNanos(System.nanoTime()));
        cluster.limit.enter(this);
    }

    /** Starts the timers and ticks of a call that turns out to be slow. It does nothing if the call has finished. */
    void monitor() {
        if (finished) {
            return;
        }

        long now = System.nanoTime();
        cluster.monitor(this);
        deadlineTimer = cluster.loop.schedule(this::expire, remainingNanos(now), NANOSECONDS);
        if (current != null) {
            scheduleHedge(now);
        }
    }

    private boolean monitored() {
        return deadlineTimer != null;
    }

    /** Makes the first attempt, once the limit allows it. */
    void begin() {
        if (request.needsWriter) {
            writer = cluster.takeWriter();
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
        long now = System.nanoTime();
        if (remainingNanos(now) <= 0) {
            expire();
            return;
        }

        Node leader = rpc.hintField() == Rpc.NO_FIELD ? null : cluster.routes.leader(request.source);
        Node node = cluster.pick(this, request.listOwner, !rpc.write(), leader, failedNode, now);
        if (node == null) {
            return;
        }

        if (writer != null) {
            int ageMillis = (int) NANOSECONDS.toMillis(now - start);
            request.writer = ageMillis == 0 ? writer : writer.toBuilder().setAgeMillis(ageMillis).build();
        }

        current = new Attempt(this, node, now);
        if (monitored()) {
            scheduleHedge(now);
        }
        send(current);
    }

    private boolean mayHedge() {
        return rpc.hedged() && cluster.hasSeveralNodes();
    }

    private void scheduleHedge(long now) {
        if (mayHedge()) {
            long due = current.start + cluster.hedging.delayNanos(rpc);
            hedgeTimer = cluster.loop.schedule(this::sendHedge, due - now, NANOSECONDS);
        }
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
        Node other = cluster.pickForHedge(request.listOwner, current.node);
        if (other != null) {
            hedge = new Attempt(this, other, System.nanoTime());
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

    /** Reads the hint and the token of a response. Only the results of a batch can require another attempt. */
    void onResponse(Attempt attempt, ByteString received) {
        WriteHint hint;
        String token;
        try {
            hint = rpc.hintOf(received);
            token = sentToken != null || batch != null ? rpc.tokenOf(received) : "";
            if (batch != null && !batch.record(rpc.responseParser().parseFrom(received))) {
                onFailure(attempt, LianaException.of(Code.INTERNAL, "the response has the wrong number of results"));
                return;
            }
        } catch (IOException e) {
            onFailure(attempt, LianaException.undecodable(e.getMessage()));
            return;
        }

        if (attempt == hedge) {
            cluster.avoid(current.node);
        }
        if (mayHedge()) {
            cluster.hedging.observe(rpc, System.nanoTime() - current.start);
        }
        endAttempt();

        if (hint != null) {
            cluster.routes.learn(request.source, attempt.node, hint);
        } else {
            forgetRoute(attempt.node);
        }

        if (sentToken != null) {
            recordToken(token);
        }

        LianaException cause = batch == null ? null : batch.retryCause();
        if (cause == null) {
            response = received;
            cluster.limit.answered();
            finish();
            return;
        }

        if (!token.isEmpty()) {
            setToken(token); // The next token then also covers this attempt.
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
            setToken("");
            // If an earlier attempt may have been applied, only the same sequence number prevents a duplicate.
            if (writer != null && progress.stage == Progress.Stage.NOT_APPLIED && !hasBatchResponse()) {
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
        if (rpc.hintField() != Rpc.NO_FIELD) {
            cluster.routes.forget(request.source, node);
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
        if (sentToken == null || sentToken.text().isEmpty()) {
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
        if (delay >= remainingNanos(System.nanoTime())) {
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
        if (monitored()) {
            deadlineTimer.cancel(false);
            cluster.stopMonitoring(this);
        }
        if (retryTimer != null) {
            retryTimer.cancel(false);
        }
        if (writer != null) {
            cluster.releaseWriter(writer);
        }
        if (started) {
            cluster.stopWaiting(this);
            cluster.limit.leave(this);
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
        Message message = batch == null ? decodeResponse() : batch.response();
        if (message == null) {
            LianaException e = progress == null ? error : progress.error();
            e.fillInStackTrace(); // The stack of the I/O thread would not show who made the call.
            throw e;
        }
        return convert.apply((R) message);
    }

    /** Returns the response, or records the failure and returns null. */
    private Message decodeResponse() {
        if (response == null) {
            return null;
        }

        try {
            return rpc.responseParser().parseFrom(response);
        } catch (InvalidProtocolBufferException e) {
            record(LianaException.undecodable(e.getMessage()), true);
            return null;
        } finally {
            response = null; // It shares the memory of a whole frame, and the application may keep the future.
        }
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
