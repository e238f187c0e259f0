package io.github.lianadb.client;

import io.github.lianadb.client.LianaException.Code;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;

/**
 * The blocking calls of a {@link LianaClient} or a {@link Session}. They are safe for concurrent use.
 *
 * <p>A call is retried until its timeout, and a write is applied at most once. A failure throws
 * {@link LianaException}. An interrupt cancels the call and leaves the thread's interrupt status set. An empty batch
 * returns an empty list without a call.
 */
public class Liana {
    final Scope scope;
    private final AsyncLiana calls;

    Liana(Scope scope) {
        this.scope = scope;
        calls = new AsyncLiana(scope, true);
    }

    /**
     * Returns the same calls with futures as results. They share the session, timeout and consistency. If the session
     * {@linkplain LianaClient#withSessions depends on the thread}, call this once for a chain of futures. The writes of
     * its later stages then belong to this thread's session too.
     */
    public AsyncLiana async() {
        return new AsyncLiana(scope.withFallbackSession(), false);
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
     * Returns a view whose reads may return data that is up to this old while no newer copy can be reached, such as
     * during the loss of the primary region. The limit must be 1 second to 24 hours. With zero, a read
     * needs a current copy. The reads of a session still include its writes, and linearizable reads ignore the limit.
     */
    public Liana withMaxStaleness(Duration limit) {
        return new Liana(scope.withMaxStaleness(limit));
    }

    /**
     * Adds an edge. An existing edge is not changed unless you pass {@link WriteOption#upsert}. If the type has
     * {@code labels: many}, an existing edge gains the labels.
     */
    public WriteResult addEdge(Edge edge, WriteOption.ForAddEdge... options) {
        return await(calls.addEdge(edge, options));
    }

    /**
     * Deletes an edge, which need not exist. If the edge has labels, it removes only those, and deletes the edge with
     * its last label. With {@code conflicts.by_time}, the time of the edge is that of the delete, so a newer edge
     * survives it. The edge may be the result of a read, because its properties and expiry do not select it.
     */
    public WriteResult deleteEdge(Edge edge, WriteOption.ForDeleteEdge... options) {
        return await(calls.deleteEdge(edge, options));
    }

    /**
     * Replaces the fields that are neither null nor empty in the edge, or those in {@link WriteOption#updateMask}.
     * It throws {@link LianaException.NotFound} if the edge does not exist. A type with {@code conflicts.by_time}
     * rejects updates. Use {@link #addEdge} for it, which also adds an edge that was deleted earlier.
     */
    public WriteResult updateEdge(Edge edge, WriteOption.ForUpdateEdge... options) {
        return await(calls.updateEdge(edge, options));
    }

    /** Atomically deletes an edge if it exists, and adds it otherwise. With a label, it toggles that label. */
    public ToggleResult toggleEdge(Edge edge, WriteOption.ForToggleEdge... options) {
        return await(calls.toggleEdge(edge, options));
    }

    /**
     * Applies up to 10,000 mutations and returns one result for each. Mutations with the same source are applied in
     * order. If some fail, it applies the others and throws {@link LianaException.BatchFailed}.
     */
    public List<ItemResult> mutateEdges(List<Mutation> mutations, WriteOption.ForMutateEdges... options) {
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

    /**
     * Reports whether each of up to 10,000 edges exists, in the same order. They must have the same edge type and
     * vertex types. For a viewer's edges to the items of a page, {@link #getVertices} is easier to use.
     */
    public List<Boolean> hasEdges(List<Edge> edges) {
        return await(calls.hasEdges(edges));
    }

    /** Works like {@link #hasEdges} for up to 1,000 edges, and returns those that exist with their details. */
    public List<Optional<Edge>> getEdges(List<Edge> edges) {
        return await(calls.getEdges(edges));
    }

    /** Returns a row for each vertex, with a count for each list. A call returns up to 10,000 counts. */
    public List<List<Long>> batchCountEdges(List<Vertex> vertices, List<ListKind> lists) {
        return await(calls.batchCountEdges(vertices, lists));
    }

    /** Counts only the edges in a time range. See {@link EdgeList#between}. */
    public List<List<Long>> batchCountEdges(
            List<Vertex> vertices, List<ListKind> lists, Instant since, Instant until) {
        return await(calls.batchCountEdges(vertices, lists, since, until));
    }

    /** Returns the exact number of edges in a list. */
    public long countEdges(EdgeList list) {
        return await(calls.countEdges(list));
    }

    /**
     * Returns the number of edges in each of up to 1,000 periods, oldest first, for example for a chart. The series
     * ends with the current period at the latest.
     *
     * <p>The list needs a start. Without an end, it selects the periods that begin at or after its start, or else the
     * current one. With an end, each bound that has passed must be the start of a period.
     */
    public List<PeriodCount> countEdgesByPeriod(EdgeList list, PeriodCalendar calendar) {
        return await(calls.countEdgesByPeriod(list, calendar));
    }

    /** Returns the exact counts of the 1 to 100 most used labels in a list. */
    public LabelCounts topLabels(EdgeList list, int limit) {
        return await(calls.topLabels(list, limit));
    }

    /** Returns a page of 1 to 10,000 edges. The page token is null or empty for the first page. */
    public Page<Edge> listEdges(EdgeList list, int pageSize, String pageToken) {
        return await(calls.listEdges(list, pageSize, pageToken));
    }

    /**
     * Returns a page of the merged lists of a vertex's neighbors, ordered by time. {@code via} selects the neighbors of
     * the list's vertex, and the rest of {@code list} describes their lists. This call reads a timeline:
     *
     * <pre>{@code
     * liana.listEdgesVia(me.out("published"), Via.of(ListKind.out("follow")), 50, null)
     * }</pre>
     */
    public ViaPage listEdgesVia(EdgeList list, Via via, int pageSize, String pageToken) {
        return await(calls.listEdgesVia(list, via, pageSize, pageToken));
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
    public List<FeedItem> getVertices(Vertex viewer, List<Vertex> vertices, FeedQuery query) {
        return await(calls.getVertices(viewer, vertices, query));
    }

    /**
     * Returns the first 1 to 1,000 vertices of a ranking, which omits hidden vertices. It is up to 10 seconds old, even
     * in a session.
     */
    public Ranking getRanking(String name, int limit) {
        return await(calls.getRanking(name, limit));
    }

    /**
     * Returns the number of edges of each type, and the sum of each metric. The result is up to 10 seconds old, even in
     * a session, and is exact once writes stop.
     */
    public Totals getTotals() {
        return await(calls.getTotals());
    }

    /** Adds a delta to a counter. */
    public IncrResult incrBy(Counter counter, long delta, WriteOption.ForIncrBy... options) {
        return await(calls.incrBy(counter, delta, options));
    }

    /** Applies up to 10,000 increments. It fails like {@link #mutateEdges}. */
    public List<ItemResult> batchIncrBy(List<Increment> increments, WriteOption.ForBatchIncrBy... options) {
        return await(calls.batchIncrBy(increments, options));
    }

    /** Returns the value of a counter, or 0 if it does not exist. */
    public long getCounter(Counter counter) {
        return await(calls.getCounter(counter));
    }

    /** Returns the state of up to 10,000 counters, in the same order. */
    public List<CounterValue> getCounters(List<Counter> counters) {
        return await(calls.getCounters(counters));
    }

    /** Returns the named metrics of a vertex, or all of them if none is named. */
    public List<CounterValue> getMetrics(Vertex vertex, String... metrics) {
        return await(calls.getMetrics(vertex, metrics));
    }

    /** Returns the sum of a window of a vertex's metric, such as a note's views in the last 7 days. */
    public WindowSum getMetricWindow(Vertex vertex, MetricWindow window) {
        return await(calls.getMetricWindow(vertex, window));
    }

    /** Works like {@link #getMetricWindow}, but also returns the value of each period, for example for a chart. */
    public WindowSum getMetricPeriods(Vertex vertex, MetricWindow window) {
        return await(calls.getMetricPeriods(vertex, window));
    }

    /** Sets a counter. Without {@link WriteOption#expireAt}, the counter no longer expires. */
    public void setCounter(Counter counter, long value, WriteOption.ForSetCounter... options) {
        await(calls.setCounter(counter, value, options));
    }

    /** Deletes a counter, and reports whether it existed. */
    public boolean deleteCounter(Counter counter, WriteOption.ForDeleteCounter... options) {
        return await(calls.deleteCounter(counter, options));
    }

    /** Runs a breadth-first traversal, and returns all of its vertices and its summary. */
    public TraversalResult traverse(Traversal traversal) {
        return await(calls.traverse(traversal));
    }

    /** Returns a page of up to 10,000 members of a set. The page token is null or empty for the first page. */
    public MemberPage combineLists(SetQuery query, int pageSize, String pageToken) {
        return await(calls.combineLists(query, pageSize, pageToken));
    }

    /** Iterates over a set, and fetches its pages as needed. The timeout applies to each page. */
    public Pages<Member> members(SetQuery query) {
        return new Pages<>(token -> combineLists(query, token.isEmpty() ? 100 : 1000, token).toPage());
    }

    /** Returns the size of an intersection or a difference, such as the number of mutual followers. */
    public MemberCount countMembers(SetQuery query) {
        return await(calls.countMembers(query));
    }

    /** Counts the members that remain after a call has reached its limit. */
    public MemberCount countMembers(SetQuery query, String pageToken) {
        return await(calls.countMembers(query, pageToken));
    }

    /** Intersects one list with a list of each vertex of the query, and returns the results in the same order. */
    public List<Intersection> intersectMany(IntersectQuery query) {
        return await(calls.intersectMany(query));
    }

    /** Starts a job that deletes the edges of a vertex in both directions, and its counters. */
    public VertexJob deleteVertex(Vertex vertex) {
        return await(calls.deleteVertex(vertex));
    }

    /** Starts a job that hides the edges of a vertex from all lists and counts. */
    public VertexJob hideVertex(Vertex vertex) {
        return await(calls.hideVertex(vertex));
    }

    /** Starts a job that shows the edges of a hidden vertex again. */
    public VertexJob unhideVertex(Vertex vertex) {
        return await(calls.unhideVertex(vertex));
    }

    /** Works like {@link #deleteVertex} for a list. See {@link #hideVertices}. */
    public VertexJob deleteVertices(List<Vertex> vertices) {
        return await(calls.deleteVertices(vertices));
    }

    /**
     * Starts one job that hides up to 10,000 vertices of any types, which is much faster than a call for each. If
     * some have a conflicting job, it hides the others and throws {@link LianaException.VerticesRejected}.
     * See {@link #waitForJobs}.
     */
    public VertexJob hideVertices(List<Vertex> vertices) {
        return await(calls.hideVertices(vertices));
    }

    /** Works like {@link #unhideVertex} for a list. See {@link #hideVertices}. */
    public VertexJob unhideVertices(List<Vertex> vertices) {
        return await(calls.unhideVertices(vertices));
    }

    /**
     * Starts a job that deletes the edges of a list. The only filter allowed is {@link EdgeList#between}, whose upper
     * bound is by default the time of the call.
     */
    public VertexJob clearEdges(EdgeList list) {
        return await(calls.clearEdges(list));
    }

    /** Returns the state of a vertex and the progress of its job. */
    public VertexJob getVertexJob(Vertex vertex) {
        return await(calls.getVertexJob(vertex));
    }

    /** Describes only a job that clears a list of this type. A key that is restricted to edge types needs it. */
    public VertexJob getVertexJob(Vertex vertex, String edgeType) {
        return await(calls.getVertexJob(vertex, edgeType));
    }

    /** Returns the combined progress of the jobs of up to 10,000 vertices. */
    public VertexJob getVertexJobs(List<Vertex> vertices) {
        return await(calls.getVertexJobs(vertices));
    }

    /** Returns the running background jobs. */
    public Jobs listJobs() {
        return await(calls.listJobs());
    }

    /** Returns the health of the cluster, as "liana status" does. */
    public ClusterHealth clusterHealth() {
        return await(calls.clusterHealth());
    }

    /** Waits until a vertex has no running job, and returns its state. The timeout applies to each poll. */
    public VertexJob waitForJob(Vertex vertex) {
        return waitForJob(vertex, AsyncLiana.NO_LIMIT);
    }

    /** Throws {@link LianaException.Unavailable} if the job still runs after {@code maxWait}. The job continues. */
    public VertexJob waitForJob(Vertex vertex, Duration maxWait) {
        return waitForJob(vertex, "", maxWait);
    }

    /** Waits only for a job that clears a list of this type. See {@link #getVertexJob(Vertex, String)}. */
    public VertexJob waitForJob(Vertex vertex, String edgeType) {
        return waitForJob(vertex, edgeType, AsyncLiana.NO_LIMIT);
    }

    /** Limits the wait, as {@link #waitForJob(Vertex, Duration)} does. */
    public VertexJob waitForJob(Vertex vertex, String edgeType, Duration maxWait) {
        scope.cluster().checkMayBlock();
        return awaitJob(async().waitForJob(vertex, edgeType, maxWait));
    }

    /** Works like {@link #waitForJob} for up to 10,000 vertices. The result covers only those that finished last. */
    public VertexJob waitForJobs(List<Vertex> vertices) {
        return waitForJobs(vertices, AsyncLiana.NO_LIMIT);
    }

    /** Limits the wait, as {@link #waitForJob(Vertex, Duration)} does. */
    public VertexJob waitForJobs(List<Vertex> vertices, Duration maxWait) {
        scope.cluster().checkMayBlock();
        return awaitJob(async().waitForJobs(vertices, maxWait));
    }

    private static VertexJob awaitJob(CompletableFuture<VertexJob> job) {
        Cluster.await(job, () -> job.completeExceptionally(LianaException.of(Code.CANCELLED, "the wait was canceled")));
        try {
            return job.join();
        } catch (CompletionException e) {
            if (e.getCause() instanceof LianaException cause) {
                cause.fillInStackTrace();
                throw cause;
            }
            throw e;
        }
    }

    /**
     * Starts a stream of committed changes, and returns once the server has accepted it. The timeout applies only to
     * that start. Close the result when you are done.
     *
     * <p>The reads of a {@link Session} include the effects of all changes that its watch has reported. Other reads
     * can miss a change at its destination vertex, even if they are linearizable.
     */
    public Watch watch(WatchQuery query) {
        scope.cluster().checkMayBlock();
        return new Watch(new Watcher(scope, query.request));
    }

    private static <T> T await(CompletableFuture<T> call) {
        return call instanceof Call<?, T> started ? started.await() : call.join(); // An empty batch has no Call.
    }
}
