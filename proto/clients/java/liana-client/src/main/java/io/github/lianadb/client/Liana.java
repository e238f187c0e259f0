package io.github.lianadb.client;

import com.google.protobuf.Message;
import io.github.lianadb.liana.v1.TraverseRequest;
import io.github.lianadb.liana.v1.TraverseResponse;
import io.github.lianadb.liana.v1.WatchRequest;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * The blocking calls of a {@link LianaClient} or a {@link Session}. They are safe for concurrent use.
 *
 * <p>A call is retried until its timeout, and a write is applied at most once. A failure throws
 * {@link LianaException}. An interrupt cancels the call and leaves the thread's interrupt status set.
 */
public class Liana {
    final Scope scope;
    private final AsyncLiana calls;

    Liana(Scope scope) {
        this.scope = scope;
        calls = new AsyncLiana(scope, true);
    }

    /** Returns the same calls with futures as results. They share the session, timeout and consistency. */
    public AsyncLiana async() {
        return new AsyncLiana(scope, false);
    }

    /**
     * Returns a view whose calls, including their retries, take at most this long. The limit is 5 minutes. Allow
     * 5 seconds or more, so that retries can continue through a leader election.
     */
    public Liana withTimeout(Duration timeout) {
        return new Liana(scope.withTimeout(timeout));
    }

    /** Returns a view whose reads include every write that was acknowledged before they started. */
    public Liana linearizable() {
        return new Liana(scope.withLinearizable());
    }

    /**
     * Adds an edge. An existing edge is not changed unless you pass {@link WriteOption#upsert}. If the type has
     * {@code labels: many}, an existing edge gains the labels.
     */
    public WriteResult addEdge(Edge edge, WriteOption... options) {
        return await(calls.addEdge(edge, options));
    }

    /**
     * Deletes an edge, which need not exist. If the edge has labels, it removes only those, and deletes the edge with
     * its last label. It ignores the other details of the edge.
     */
    public WriteResult deleteEdge(Edge edge, WriteOption... options) {
        return await(calls.deleteEdge(edge, options));
    }

    /** Replaces the time, labels, properties and expiry of an edge, or throws {@link LianaException.NotFound}. */
    public WriteResult updateEdge(Edge edge, WriteOption... options) {
        return await(calls.updateEdge(edge, options));
    }

    /** Atomically deletes an edge if it exists, and adds it otherwise. With a label, it toggles that label. */
    public ToggleResult toggleEdge(Edge edge, WriteOption... options) {
        return await(calls.toggleEdge(edge, options));
    }

    /**
     * Applies 1 to 10,000 mutations and returns one result for each. Mutations with the same source are applied in
     * order. It throws only if the whole batch failed, so check every result.
     */
    public List<ItemResult> mutateEdges(List<Mutation> mutations, WriteOption... options) {
        return await(calls.mutateEdges(mutations, options));
    }

    /** Reports whether an edge exists. */
    public boolean hasEdge(Edge edge) {
        return await(calls.hasEdge(edge));
    }

    /** Returns an edge with its stored details, or throws {@link LianaException.NotFound}. */
    public Edge getEdge(Edge edge) {
        return await(calls.getEdge(edge));
    }

    /** Returns the exact number of edges in a list. */
    public long count(EdgeList list) {
        return await(calls.count(list));
    }

    /** Returns the exact counts of the 1 to 100 most used labels in a list. */
    public LabelCounts topLabels(EdgeList list, int limit) {
        return await(calls.topLabels(list, limit));
    }

    /** Returns a page of 1 to 10,000 edges. The page token is null or empty for the first page. */
    public Page<Edge> listEdges(EdgeList list, int pageSize, String pageToken) {
        return await(calls.listEdges(list, pageSize, pageToken));
    }

    /** Iterates over a list, and fetches its pages as needed. The timeout applies to each page. */
    public Pages<Edge> edges(EdgeList list) {
        // The first page is small, because callers often stop early.
        return new Pages<>(token -> listEdges(list, token.isEmpty() ? 100 : 1000, token));
    }

    /** Iterates over a list in pages of 1 to 10,000 edges. */
    public Pages<Edge> edges(EdgeList list, int pageSize) {
        return new Pages<>(token -> listEdges(list, pageSize, token));
    }

    /**
     * Returns a feed page: one item for each of up to 1,000 vertices, in the same order. The viewer is null for an
     * anonymous visitor.
     */
    public List<FeedItem> feed(Vertex viewer, List<Vertex> vertices, FeedQuery query) {
        return await(calls.feed(viewer, vertices, query));
    }

    /** Returns the first 1 to 1,000 vertices of a ranking. It is up to 10 seconds old, even in a session. */
    public List<RankedVertex> ranking(String name, int limit) {
        return await(calls.ranking(name, limit));
    }

    /** Adds a delta to a counter. */
    public IncrResult incrBy(Counter counter, long delta, WriteOption... options) {
        return await(calls.incrBy(counter, delta, options));
    }

    /** Applies 1 to 10,000 increments. It throws only if the whole batch failed, so check every result. */
    public List<ItemResult> incrByBatch(List<Increment> increments, WriteOption... options) {
        return await(calls.incrByBatch(increments, options));
    }

    /** Returns the value of a counter, or 0 if it does not exist. */
    public long getCounter(Counter counter) {
        return await(calls.getCounter(counter));
    }

    /** Returns the values of 1 to 10,000 counters, in the same order. */
    public List<Long> getCounters(List<Counter> counters) {
        return await(calls.getCounters(counters));
    }

    /** Runs a breadth-first traversal, and returns all of its vertices and its summary in one response. */
    public TraverseResponse traverse(TraverseRequest request) {
        return await(calls.traverse(request));
    }

    /**
     * Starts a stream of committed changes, and returns once the server has accepted it. The timeout applies only to
     * that start. Close the result when you are done.
     */
    public Watch watch(WatchRequest request) {
        scope.cluster().checkMayBlock();
        return new Watch(new Watcher(scope, request));
    }

    /**
     * Calls any method of the Graph or Counters service except StreamMutations, with retries and the session. For
     * example, {@code call(GraphGrpc.getCombineListsMethod(), request)} intersects two lists. It also accepts
     * GetStatus of the Admin service, which reports the health of the cluster.
     */
    public <Q extends Message, R extends Message> R call(MethodDescriptor<Q, R> method, Q request) {
        return await(calls.call(method, request));
    }

    private static <T> T await(CompletableFuture<T> call) {
        return ((Call<?, T>) call).await();
    }
}
