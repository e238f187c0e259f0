package io.github.lianadb.client;

import com.google.protobuf.Message;
import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.liana.v1.*;
import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Function;

/**
 * The calls of {@link Liana}, which documents them, with futures as results. Get it from {@link Liana#async}.
 *
 * <p>A future fails with a {@link LianaException}, but an argument that cannot be encoded throws immediately. Futures
 * complete on the callback executor, so a callback may make blocking calls. Canceling a future stops its call, which
 * leaves the outcome of a write unknown. Calls that run concurrently may be applied in any order.
 */
public class AsyncLiana {
    static final Duration NO_LIMIT = ChronoUnit.FOREVER.getDuration();

    private final Scope scope;
    private final boolean blocking; // The caller will run Call.await instead of using the future.

    AsyncLiana(Scope scope, boolean blocking) {
        this.scope = scope;
        this.blocking = blocking;
    }

    public CompletableFuture<WriteResult> addEdge(Edge edge, WriteOption.ForAddEdge... options) {
        var request = FieldOption.apply(AddEdgeRequest.newBuilder().setEdge(edge.toProto()), options).build();
        return start(GraphGrpc.getAddEdgeMethod(), request, r -> new WriteResult(r.getChanged(), r.getCreated(),
                optional(r.hasCount(), r.getCount()), r.getPreviousLabel(), QuotaStatus.fromProto(r.getQuota())));
    }

    public CompletableFuture<WriteResult> deleteEdge(Edge edge, WriteOption.ForDeleteEdge... options) {
        var request = DeleteEdgeRequest.newBuilder().setSrc(edge.src().toProto()).setType(edge.type())
                .setDst(edge.dst().toProto()).addAllLabels(edge.labels())
                .setEdgeTime(Protos.micros("time", edge.time()));
        return start(GraphGrpc.getDeleteEdgeMethod(), FieldOption.apply(request, options).build(), r -> new WriteResult(
                r.getChanged(), false, optional(r.hasCount(), r.getCount()), r.getPreviousLabel(), Optional.empty()));
    }

    public CompletableFuture<WriteResult> updateEdge(Edge edge, WriteOption.ForUpdateEdge... options) {
        var request = FieldOption.apply(UpdateEdgeRequest.newBuilder().setEdge(edge.toProto()), options).build();
        return start(GraphGrpc.getUpdateEdgeMethod(), request, r -> new WriteResult(
                r.getChanged(), false, optional(r.hasCount(), r.getCount()), r.getPreviousLabel(), Optional.empty()));
    }

    public CompletableFuture<ToggleResult> toggleEdge(Edge edge, WriteOption.ForToggleEdge... options) {
        var request = FieldOption.apply(ToggleEdgeRequest.newBuilder().setEdge(edge.toProto()), options).build();
        return start(GraphGrpc.getToggleEdgeMethod(), request, r -> new ToggleResult(r.getExists(),
                optional(r.hasCount(), r.getCount()), r.getPreviousLabel(), QuotaStatus.fromProto(r.getQuota())));
    }

    public CompletableFuture<List<ItemResult>> mutateEdges(
            List<Mutation> mutations, WriteOption.ForMutateEdges... options) {
        if (mutations.isEmpty()) {
            return nothing();
        }
        var request = MutateEdgesRequest.newBuilder().addAllMutations(Protos.map(mutations, m -> m.proto));
        return start(GraphGrpc.getMutateEdgesMethod(), FieldOption.apply(request, options).build(),
                r -> Batch.requireSuccess(Batch.results(r)));
    }

    public CompletableFuture<Boolean> hasEdge(Edge edge) {
        var request = HasEdgeRequest.newBuilder().setSrc(edge.src().toProto()).setType(edge.type())
                .setDst(edge.dst().toProto()).build();
        return start(GraphGrpc.getHasEdgeMethod(), request, HasEdgeResponse::getExists);
    }

    public CompletableFuture<Edge> getEdge(Edge edge) {
        var request = GetEdgeRequest.newBuilder().setSrc(edge.src().toProto()).setType(edge.type())
                .setDst(edge.dst().toProto()).build();
        return start(GraphGrpc.getGetEdgeMethod(), request, r -> Edge.fromProto(r.getEdge()));
    }

    public CompletableFuture<List<Boolean>> hasEdges(List<Edge> edges) {
        if (edges.isEmpty()) {
            return nothing();
        }
        var request = Protos.hasEdges(edges).build();
        return start(GraphGrpc.getHasEdgesMethod(), request, r -> List.copyOf(r.getExistsList()));
    }

    public CompletableFuture<List<Optional<Edge>>> getEdges(List<Edge> edges) {
        if (edges.isEmpty()) {
            return nothing();
        }
        List<Edge> keys = List.copyOf(edges);
        var request = Protos.hasEdges(keys).setIncludeDetails(true).build();
        return start(GraphGrpc.getHasEdgesMethod(), request, r -> Protos.withDetails(keys, r));
    }

    public CompletableFuture<List<List<Long>>> batchCountEdges(List<Vertex> vertices, List<ListKind> lists) {
        return batchCountEdges(vertices, lists, null, null);
    }

    public CompletableFuture<List<List<Long>>> batchCountEdges(
            List<Vertex> vertices, List<ListKind> lists, Instant since, Instant until) {
        if (vertices.isEmpty()) {
            return nothing();
        }
        int rows = vertices.size();
        int columns = lists.size();
        var request = BatchCountEdgesRequest.newBuilder().setVertices(Protos.batch(vertices))
                .addAllLists(Protos.map(lists, ListKind::toProto)).setWindow(Protos.window(since, until)).build();
        return start(GraphGrpc.getBatchCountEdgesMethod(), request,
                r -> Protos.list(rows, i -> Protos.list(columns, j -> r.getCounts(i * columns + j))));
    }

    public CompletableFuture<Long> countEdges(EdgeList list) {
        return start(GraphGrpc.getCountEdgesMethod(), countRequest(list).build(), CountEdgesResponse::getCount);
    }

    public CompletableFuture<List<PeriodCount>> countEdgesByPeriod(EdgeList list, PeriodCalendar calendar) {
        var request = countRequest(list).setByPeriod(calendar.toProto()).build();
        return start(GraphGrpc.getCountEdgesMethod(), request, PeriodCount::fromProto);
    }

    public CompletableFuture<LabelCounts> topLabels(EdgeList list, int limit) {
        if (limit < 1) {
            throw LianaException.invalid("limit", "must be 1 to 100, but is " + limit);
        }
        var request = countRequest(list).setTopLabels(limit).build();
        return start(GraphGrpc.getCountEdgesMethod(), request, r -> LabelCounts.fromProto(r.getLabels()));
    }

    public CompletableFuture<Page<Edge>> listEdges(EdgeList list, int pageSize, String pageToken) {
        var request = listRequest(list, pageSize, pageToken).setAllowPacked(true).build();
        return start(GraphGrpc.getListEdgesMethod(), request,
                r -> new Page<>(Protos.edges(list.vertex(), r), r.getNextPageToken()));
    }

    public CompletableFuture<ViaPage> listEdgesVia(EdgeList list, Via via, int pageSize, String pageToken) {
        var request = listRequest(list, pageSize, pageToken).setVia(via.toProto()).build();
        return start(GraphGrpc.getListEdgesMethod(), request, ViaPage::fromProto);
    }

    private static ListEdgesRequest.Builder listRequest(EdgeList list, int pageSize, String pageToken) {
        ListKind kind = list.kind();
        var request = ListEdgesRequest.newBuilder().setVertex(list.vertex().toProto()).setType(kind.type())
                .setDirection(kind.direction()).setNeighborType(kind.neighborType()).setLabel(kind.label())
                .setWindow(list.window()).setOrder(list.order().toProto()).setPageSize(pageSize)
                .setOmitDetails(list.omitDetails()).setIncludeHidden(list.includeHidden());
        if (pageToken == null || pageToken.isEmpty()) {
            request.setSkip(list.skip());
        } else {
            request.setPageToken(pageToken);
        }
        return request;
    }

    /** Passes each edge of a list to the action, in order. Cancel the future to stop after the current page. */
    public CompletableFuture<Void> edges(EdgeList list, int pageSize, Consumer<Edge> action) {
        AsyncLiana calls = withCurrentSession();
        var done = new CompletableFuture<Void>();
        readPages(token -> calls.listEdges(list, pageSize, token), "", action, done);
        return done;
    }

    /** Passes each member of a set to the action, in order. Cancel the future to stop after the current page. */
    public CompletableFuture<Void> members(SetQuery query, int pageSize, Consumer<Member> action) {
        AsyncLiana calls = withCurrentSession();
        var done = new CompletableFuture<Void>();
        readPages(token -> calls.combineLists(query, pageSize, token).thenApply(MemberPage::toPage), "", action, done);
        return done;
    }

    private <T> void readPages(Function<String, CompletableFuture<Page<T>>> fetch, String token, Consumer<T> action,
            CompletableFuture<Void> done) {
        fetch.apply(token).thenAcceptAsync(page -> {
            if (!done.isDone()) {
                page.items().forEach(action);
            }
            if (page.hasNext() && !done.isDone()) {
                readPages(fetch, page.nextPageToken(), action, done);
            } else {
                done.complete(null);
            }
        }, scope.cluster()::callback).exceptionally(e -> {
            done.completeExceptionally(e);
            return null;
        });
    }

    public CompletableFuture<List<FeedItem>> getVertices(Vertex viewer, List<Vertex> vertices, FeedQuery query) {
        if (vertices.isEmpty()) {
            return nothing();
        }
        List<Vertex> rows = List.copyOf(vertices);
        return start(query.toRequest(viewer, rows),
                (GetVerticesResponse r) -> FeedItem.fromPage(query, r, viewer, rows));
    }

    public CompletableFuture<Ranking> getRanking(String name, int limit) {
        var request = GetRankingRequest.newBuilder().setName(name).setLimit(limit).build();
        return start(GraphGrpc.getGetRankingMethod(), request, Ranking::fromProto);
    }

    public CompletableFuture<Totals> getTotals() {
        return start(GraphGrpc.getGetTotalsMethod(), GetTotalsRequest.getDefaultInstance(), Totals::fromProto);
    }

    public CompletableFuture<IncrResult> incrBy(Counter counter, long delta, WriteOption.ForIncrBy... options) {
        var request = IncrByRequest.newBuilder().setIncrement(Increment.of(counter, delta).proto);
        return start(CountersGrpc.getIncrByMethod(), FieldOption.apply(request, options).build(),
                r -> new IncrResult(r.getValue(), r.getChanged(), QuotaStatus.fromProto(r.getQuota())));
    }

    public CompletableFuture<List<ItemResult>> batchIncrBy(
            List<Increment> increments, WriteOption.ForBatchIncrBy... options) {
        if (increments.isEmpty()) {
            return nothing();
        }
        var request = BatchIncrByRequest.newBuilder().addAllIncrements(Protos.map(increments, i -> i.proto));
        return start(CountersGrpc.getBatchIncrByMethod(), FieldOption.apply(request, options).build(),
                r -> Batch.requireSuccess(Batch.results(r)));
    }

    public CompletableFuture<Long> getCounter(Counter counter) {
        var request = BatchGetCountersRequest.newBuilder().addCounters(counter.toProto()).build();
        return start(CountersGrpc.getBatchGetMethod(), request, r -> r.getCounters(0).getValue());
    }

    public CompletableFuture<List<CounterValue>> getCounters(List<Counter> counters) {
        if (counters.isEmpty()) {
            return nothing();
        }
        var request = BatchGetCountersRequest.newBuilder().addAllCounters(Protos.map(counters, Counter::toProto));
        return start(CountersGrpc.getBatchGetMethod(), request.build(),
                r -> Protos.map(r.getCountersList(), CounterValue::fromProto));
    }

    public CompletableFuture<List<CounterValue>> getMetrics(Vertex vertex, String... metrics) {
        var request = GetCounterRequest.newBuilder().setCounter(CounterRef.newBuilder().setVertex(vertex.toProto()))
                .addAllMetrics(List.of(metrics)).build();
        return start(CountersGrpc.getGetMethod(), request,
                r -> Protos.map(r.getCountersList(), CounterValue::fromProto));
    }

    public CompletableFuture<WindowSum> getMetricWindow(Vertex vertex, MetricWindow window) {
        return sumWindow(vertex, window, false);
    }

    public CompletableFuture<WindowSum> getMetricPeriods(Vertex vertex, MetricWindow window) {
        return sumWindow(vertex, window, true);
    }

    private CompletableFuture<WindowSum> sumWindow(Vertex vertex, MetricWindow window, boolean byPeriod) {
        var request = GetCounterRequest.newBuilder().setCounter(vertex.metric(window.metric()).toProto())
                .setWindow(window.toProto().getWindow()).setByPeriod(byPeriod).build();
        return start(CountersGrpc.getGetMethod(), request, r -> WindowSum.fromProto(r.getCounters(0)));
    }

    public CompletableFuture<Void> setCounter(Counter counter, long value, WriteOption.ForSetCounter... options) {
        var request = SetCounterRequest.newBuilder().setCounter(counter.toProto()).setValue(value);
        return start(CountersGrpc.getSetMethod(), FieldOption.apply(request, options).build(), r -> null);
    }

    public CompletableFuture<Boolean> deleteCounter(Counter counter, WriteOption.ForDeleteCounter... options) {
        var request = FieldOption.apply(DeleteCounterRequest.newBuilder().setCounter(counter.toProto()), options);
        return start(CountersGrpc.getDeleteMethod(), request.build(), DeleteCounterResponse::getChanged);
    }

    public CompletableFuture<TraversalResult> traverse(Traversal traversal) {
        return start(GraphGrpc.getTraverseMethod(), traversal.request, TraversalResult::fromProto);
    }

    public CompletableFuture<MemberPage> combineLists(SetQuery query, int pageSize, String pageToken) {
        var request = query.request.toBuilder().setPageSize(pageSize).setPageToken(pageToken == null ? "" : pageToken);
        return start(GraphGrpc.getCombineListsMethod(), request.build(), MemberPage::fromProto);
    }

    public CompletableFuture<MemberCount> countMembers(SetQuery query) {
        return countMembers(query, "");
    }

    public CompletableFuture<MemberCount> countMembers(SetQuery query, String pageToken) {
        var request = query.request.toBuilder().setCountOnly(true).setPageToken(pageToken == null ? "" : pageToken);
        return start(GraphGrpc.getCombineListsMethod(), request.build(),
                r -> new MemberCount(r.getCount(), r.getLimitReached(), r.getNextPageToken()));
    }

    public CompletableFuture<List<Intersection>> intersectMany(IntersectQuery query) {
        VertexBatch vertices = query.request.getVertices();
        if (vertices.getIdsCount() + vertices.getPackedIdsCount() == 0) {
            return nothing();
        }
        return start(GraphGrpc.getIntersectManyMethod(), query.request,
                r -> Protos.map(r.getResultsList(), Intersection::fromProto));
    }

    public CompletableFuture<VertexJob> deleteVertex(Vertex vertex) {
        var request = DeleteVertexRequest.newBuilder().setVertex(vertex.toProto()).build();
        return start(GraphGrpc.getDeleteVertexMethod(), request, VertexJob::fromProto);
    }

    public CompletableFuture<VertexJob> hideVertex(Vertex vertex) {
        var request = HideVertexRequest.newBuilder().setVertex(vertex.toProto()).build();
        return start(GraphGrpc.getHideVertexMethod(), request, VertexJob::fromProto);
    }

    public CompletableFuture<VertexJob> unhideVertex(Vertex vertex) {
        var request = UnhideVertexRequest.newBuilder().setVertex(vertex.toProto()).build();
        return start(GraphGrpc.getUnhideVertexMethod(), request, VertexJob::fromProto);
    }

    public CompletableFuture<VertexJob> deleteVertices(List<Vertex> vertices) {
        return startForList(GraphGrpc.getDeleteVertexMethod(), vertices,
                batch -> DeleteVertexRequest.newBuilder().setVertices(batch).build());
    }

    public CompletableFuture<VertexJob> hideVertices(List<Vertex> vertices) {
        return startForList(GraphGrpc.getHideVertexMethod(), vertices,
                batch -> HideVertexRequest.newBuilder().setVertices(batch).build());
    }

    public CompletableFuture<VertexJob> unhideVertices(List<Vertex> vertices) {
        return startForList(GraphGrpc.getUnhideVertexMethod(), vertices,
                batch -> UnhideVertexRequest.newBuilder().setVertices(batch).build());
    }

    public CompletableFuture<VertexJob> clearEdges(EdgeList list) {
        ListKind kind = list.kind();
        Protos.reject(!kind.label().isEmpty(), "label", "clearEdges");
        Protos.reject(!kind.neighborType().isEmpty(), "neighbor_type", "clearEdges");
        Protos.reject(list.skip() != 0, "skip", "clearEdges");
        Protos.reject(list.includeHidden(), "include_hidden", "clearEdges");
        var request = ClearEdgesRequest.newBuilder().setVertex(list.vertex().toProto()).setType(kind.type())
                .setDirection(kind.direction()).setSince(Protos.micros("since", list.since()))
                .setUntil(Protos.micros("until", list.until())).build();
        return start(GraphGrpc.getClearEdgesMethod(), request, VertexJob::fromProto);
    }

    public CompletableFuture<VertexJob> getVertexJob(Vertex vertex) {
        return getVertexJob(vertex, "");
    }

    public CompletableFuture<VertexJob> getVertexJob(Vertex vertex, String edgeType) {
        var request = GetVertexJobRequest.newBuilder().setVertex(vertex.toProto()).setType(edgeType).build();
        return start(GraphGrpc.getGetVertexJobMethod(), request, VertexJob::fromProto);
    }

    public CompletableFuture<VertexJob> getVertexJobs(List<Vertex> vertices) {
        return startForList(GraphGrpc.getGetVertexJobMethod(), vertices,
                batch -> GetVertexJobRequest.newBuilder().setVertices(batch).build());
    }

    private <Q extends Message> CompletableFuture<VertexJob> startForList(
            MethodDescriptor<Q, io.github.lianadb.liana.v1.VertexJob> method, List<Vertex> vertices,
            Function<VertexBatch.Builder, Q> request) {
        List<Vertex> list = List.copyOf(vertices);
        if (list.isEmpty()) {
            return CompletableFuture.completedFuture(VertexJob.IDLE);
        }
        return start(method, request.apply(Protos.batch(list)), r -> {
            VertexJob job = VertexJob.fromProto(r, list);
            if (job.rejected().isEmpty()) {
                return job;
            }

            VertexJob.Rejection first = job.rejected().getFirst();
            throw new LianaException.VerticesRejected(job.rejected().size() + " of " + list.size()
                    + " vertices were rejected, first " + first.vertex() + ": " + first.reason(), job);
        });
    }

    public CompletableFuture<Jobs> listJobs() {
        return start(GraphGrpc.getListJobsMethod(), ListJobsRequest.getDefaultInstance(), Jobs::fromProto);
    }

    public CompletableFuture<ClusterHealth> clusterHealth() {
        var request = GetStatusRequest.getDefaultInstance();
        return start(AdminGrpc.getGetStatusMethod(), request, r -> ClusterHealth.fromProto(r.getHealth()));
    }

    public CompletableFuture<VertexJob> waitForJob(Vertex vertex) {
        return waitForJob(vertex, NO_LIMIT);
    }

    public CompletableFuture<VertexJob> waitForJob(Vertex vertex, Duration maxWait) {
        return waitForJob(vertex, "", maxWait);
    }

    public CompletableFuture<VertexJob> waitForJob(Vertex vertex, String edgeType) {
        return waitForJob(vertex, edgeType, NO_LIMIT);
    }

    public CompletableFuture<VertexJob> waitForJob(Vertex vertex, String edgeType, Duration maxWait) {
        AsyncLiana calls = withCurrentSession();
        var done = new CompletableFuture<VertexJob>();
        pollJob(calls.getVertexJob(vertex, edgeType), job -> calls.getVertexJob(vertex, edgeType),
                System.nanoTime(), maxWait, done);
        return done;
    }

    public CompletableFuture<VertexJob> waitForJobs(List<Vertex> vertices) {
        return waitForJobs(vertices, NO_LIMIT);
    }

    public CompletableFuture<VertexJob> waitForJobs(List<Vertex> vertices, Duration maxWait) {
        AsyncLiana calls = withCurrentSession();
        var done = new CompletableFuture<VertexJob>();
        pollJob(calls.getVertexJobs(vertices), job -> calls.getVertexJobs(job.unfinished()),
                System.nanoTime(), maxWait, done);
        return done;
    }

    private void pollJob(CompletableFuture<VertexJob> poll, Function<VertexJob, CompletableFuture<VertexJob>> next,
            long start, Duration maxWait, CompletableFuture<VertexJob> done) {
        poll.whenComplete((job, error) -> {
            Duration waited = Duration.ofNanos(System.nanoTime() - start);
            if (error != null) {
                done.completeExceptionally(error);
            } else if (!job.running()) {
                done.complete(job);
            } else if (waited.compareTo(maxWait) >= 0) {
                Vertex vertex = job.unfinished().isEmpty() ? job.vertex() : job.unfinished().getFirst();
                done.completeExceptionally(LianaException.of(Code.DEADLINE_EXCEEDED,
                        "the job of " + vertex + " is still running after " + maxWait + "; wait for it again"));
            } else if (!done.isDone()) {
                long delayMillis = Math.min(20 + waited.toMillis() / 10, 1000);
                CompletableFuture.delayedExecutor(delayMillis, TimeUnit.MILLISECONDS, scope.cluster()::callback)
                        .execute(() -> pollJob(next.apply(job), next, start, maxWait, done));
            }
        });
    }

    /**
     * Passes each batch of a {@link Watch} to the handler, one at a time. The future completes when the watch ends,
     * and fails if the watch or the handler does. Cancel it to stop the watch.
     */
    public CompletableFuture<Void> watch(WatchQuery query, Consumer<ChangeBatch> handler) {
        return new Watcher(scope, query.request).forEach(handler);
    }

    private AsyncLiana withCurrentSession() {
        return new AsyncLiana(scope.withCurrentSession(), false);
    }

    /** Starts a call. The retry rules require that a write has a writer field. */
    private <Q extends Message, R extends Message, T> CompletableFuture<T> start(
            MethodDescriptor<Q, R> method, Q request, Function<R, T> convert) {
        return start(new Request(Rpc.of(method), request), convert);
    }

    private <R extends Message, T> CompletableFuture<T> start(Request request, Function<R, T> convert) {
        if (blocking) {
            scope.cluster().checkMayBlock();
        }
        var call = new Call<>(scope, request, convert, blocking);
        scope.cluster().submit(call);
        return call;
    }

    /** Returns the result of an empty batch, which needs no call. */
    private static <T> CompletableFuture<List<T>> nothing() {
        return CompletableFuture.completedFuture(List.of());
    }

    private static CountEdgesRequest.Builder countRequest(EdgeList list) {
        Protos.reject(list.includeHidden(), "include_hidden", "a count");
        ListKind kind = list.kind();
        return CountEdgesRequest.newBuilder().setVertex(list.vertex().toProto()).setType(kind.type())
                .setDirection(kind.direction()).setNeighborType(kind.neighborType()).setLabel(kind.label())
                .setWindow(list.window());
    }

    private static OptionalLong optional(boolean present, long value) {
        return present ? OptionalLong.of(value) : OptionalLong.empty();
    }
}
