package io.github.lianadb.client;

import com.google.protobuf.Message;
import io.github.lianadb.liana.v1.*;
import io.grpc.MethodDescriptor;
import java.util.List;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Function;

/**
 * The calls of {@link Liana}, which documents them, with futures as results. Get it from {@link Liana#async}.
 *
 * <p>A future fails with a {@link LianaException}, but an argument that cannot be encoded throws immediately. Futures
 * complete on the callback executor, so a callback may make blocking calls. Canceling a future stops its call, which
 * leaves the outcome of a write unknown. Calls that run concurrently may be applied in any order.
 */
public final class AsyncLiana {
    private final Scope scope;
    private final boolean blocking; // The caller will run Call.await instead of using the future.

    AsyncLiana(Scope scope, boolean blocking) {
        this.scope = scope;
        this.blocking = blocking;
    }

    public CompletableFuture<WriteResult> addEdge(Edge edge, WriteOption... options) {
        var request = WriteOption.apply(AddEdgeRequest.newBuilder().setEdge(edge.toProto()), options).build();
        return start(GraphGrpc.getAddEdgeMethod(), request, r -> new WriteResult(
                r.getChanged(), r.getCreated(), optional(r.hasCount(), r.getCount()), r.getPreviousLabel()));
    }

    public CompletableFuture<WriteResult> deleteEdge(Edge edge, WriteOption... options) {
        var request = DeleteEdgeRequest.newBuilder().setSrc(edge.src().toProto()).setType(edge.type())
                .setDst(edge.dst().toProto()).addAllLabels(edge.labels());
        return start(GraphGrpc.getDeleteEdgeMethod(), WriteOption.apply(request, options).build(), r ->
                new WriteResult(r.getChanged(), false, optional(r.hasCount(), r.getCount()), r.getPreviousLabel()));
    }

    public CompletableFuture<WriteResult> updateEdge(Edge edge, WriteOption... options) {
        var request = WriteOption.apply(UpdateEdgeRequest.newBuilder().setEdge(edge.toProto()), options).build();
        return start(GraphGrpc.getUpdateEdgeMethod(), request, r ->
                new WriteResult(r.getChanged(), false, optional(r.hasCount(), r.getCount()), r.getPreviousLabel()));
    }

    public CompletableFuture<ToggleResult> toggleEdge(Edge edge, WriteOption... options) {
        var request = WriteOption.apply(ToggleEdgeRequest.newBuilder().setEdge(edge.toProto()), options).build();
        return start(GraphGrpc.getToggleEdgeMethod(), request, r ->
                new ToggleResult(r.getExists(), optional(r.hasCount(), r.getCount()), r.getPreviousLabel()));
    }

    public CompletableFuture<List<ItemResult>> mutateEdges(List<Mutation> mutations, WriteOption... options) {
        var request = MutateEdgesRequest.newBuilder().addAllMutations(Protos.map(mutations, m -> m.proto));
        return start(GraphGrpc.getMutateEdgesMethod(), WriteOption.apply(request, options).build(), Batch::results);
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

    public CompletableFuture<Long> count(EdgeList list) {
        return start(GraphGrpc.getCountEdgesMethod(), countRequest(list).build(), CountEdgesResponse::getCount);
    }

    public CompletableFuture<LabelCounts> topLabels(EdgeList list, int limit) {
        if (limit < 1) {
            throw LianaException.invalid("limit", "must be 1 to 100, but is " + limit);
        }
        var request = countRequest(list).setTopLabels(limit).build();
        return start(GraphGrpc.getCountEdgesMethod(), request, r -> LabelCounts.fromProto(r.getLabels()));
    }

    public CompletableFuture<Page<Edge>> listEdges(EdgeList list, int pageSize, String pageToken) {
        ListKind kind = list.kind();
        var request = ListEdgesRequest.newBuilder().setVertex(list.vertex().toProto()).setType(kind.type())
                .setDirection(kind.direction()).setNeighborType(kind.neighborType()).setLabel(kind.label())
                .setWindow(list.window()).setOrder(list.order()).setPageSize(pageSize)
                .setPageToken(pageToken == null ? "" : pageToken).setAllowPacked(true).build();
        return start(GraphGrpc.getListEdgesMethod(), request,
                r -> new Page<>(Protos.edges(list.vertex(), r), r.getNextPageToken()));
    }

    /** Passes each edge of a list to the action, in order. Cancel the future to stop after the current page. */
    public CompletableFuture<Void> forEachEdge(EdgeList list, int pageSize, Consumer<Edge> action) {
        var done = new CompletableFuture<Void>();
        readPages(list, pageSize, "", action, done);
        return done;
    }

    private void readPages(EdgeList list, int size, String token, Consumer<Edge> action, CompletableFuture<Void> done) {
        listEdges(list, size, token).thenAcceptAsync(page -> {
            if (!done.isDone()) {
                page.items().forEach(action);
            }
            if (page.hasNext() && !done.isDone()) {
                readPages(list, size, page.nextPageToken(), action, done);
            } else {
                done.complete(null);
            }
        }, scope.cluster()::callback).exceptionally(e -> {
            done.completeExceptionally(e);
            return null;
        });
    }

    public CompletableFuture<List<FeedItem>> feed(Vertex viewer, List<Vertex> vertices, FeedQuery query) {
        List<Vertex> rows = List.copyOf(vertices);
        var request = query.request.toBuilder().setVertices(Protos.batch(rows));
        request = viewer == null ? request.clearViewerEdges().clearEdgeDetails() : request.setViewer(viewer.toProto());
        return start(GraphGrpc.getGetVerticesMethod(), request.build(),
                r -> Protos.list(rows.size(), i -> new FeedItem(query, r, viewer, rows.get(i), i)));
    }

    public CompletableFuture<List<RankedVertex>> ranking(String name, int limit) {
        var request = GetRankingRequest.newBuilder().setName(name).setLimit(limit).build();
        return start(GraphGrpc.getGetRankingMethod(), request, r ->
                Protos.map(r.getEntriesList(), e -> new RankedVertex(Vertex.fromProto(e.getVertex()), e.getCount())));
    }

    public CompletableFuture<IncrResult> incrBy(Counter counter, long delta, WriteOption... options) {
        var request = IncrByRequest.newBuilder().setIncrement(Increment.of(counter, delta).proto);
        return start(CountersGrpc.getIncrByMethod(), WriteOption.apply(request, options).build(),
                r -> new IncrResult(r.getValue(), r.getChanged()));
    }

    public CompletableFuture<List<ItemResult>> incrByBatch(List<Increment> increments, WriteOption... options) {
        var request = IncrByBatchRequest.newBuilder().addAllIncrements(Protos.map(increments, i -> i.proto));
        return start(CountersGrpc.getIncrByBatchMethod(), WriteOption.apply(request, options).build(), Batch::results);
    }

    public CompletableFuture<Long> getCounter(Counter counter) {
        var request = BatchGetCountersRequest.newBuilder().addCounters(counter.toProto()).build();
        return start(CountersGrpc.getBatchGetMethod(), request, r -> r.getCounters(0).getValue());
    }

    public CompletableFuture<List<Long>> getCounters(List<Counter> counters) {
        var request = BatchGetCountersRequest.newBuilder().addAllCounters(Protos.map(counters, Counter::toProto));
        return start(CountersGrpc.getBatchGetMethod(), request.build(),
                r -> Protos.map(r.getCountersList(), c -> c.getValue()));
    }

    public CompletableFuture<TraverseResponse> traverse(TraverseRequest request) {
        return call(GraphGrpc.getTraverseMethod(), request);
    }

    /**
     * Passes each batch of a {@link Watch} to the handler, one at a time. The future completes when the watch ends,
     * and fails if the watch or the handler does. Cancel it to stop the watch.
     */
    public CompletableFuture<Void> watch(WatchRequest request, Consumer<WatchResponse> handler) {
        return new Watcher(scope, request).forEach(handler);
    }

    public <Q extends Message, R extends Message> CompletableFuture<R> call(MethodDescriptor<Q, R> method, Q request) {
        return start(method, request, r -> r);
    }

    private <Q extends Message, R extends Message, T> CompletableFuture<T> start(
            MethodDescriptor<Q, R> method, Q request, Function<R, T> convert) {
        if (blocking) {
            scope.cluster().checkMayBlock();
        }
        var call = new Call<>(scope, Rpc.of(method), request, convert, blocking);
        scope.cluster().submit(call);
        return call;
    }

    private static CountEdgesRequest.Builder countRequest(EdgeList list) {
        ListKind kind = list.kind();
        return CountEdgesRequest.newBuilder().setVertex(list.vertex().toProto()).setType(kind.type())
                .setDirection(kind.direction()).setNeighborType(kind.neighborType()).setLabel(kind.label())
                .setWindow(list.window());
    }

    private static OptionalLong optional(boolean present, long value) {
        return present ? OptionalLong.of(value) : OptionalLong.empty();
    }
}
