package io.github.lianadb.conformance;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import io.github.lianadb.client.*;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.Method;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.Phaser;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.Consumer;
import java.util.function.Function;

/** Executes the requests of the suite in tests/conformance through the client's public API. */
public final class Driver {
    private final Gson gson =
            new GsonBuilder().setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES).create();
    private final PrintStream out = new PrintStream(System.out, true, UTF_8);
    private final Map<String, LianaClient> clients = new ConcurrentHashMap<>();
    private final Map<List<String>, Session> sessions = new ConcurrentHashMap<>();
    private final Map<String, LongAdder> observed = new ConcurrentHashMap<>();
    private final boolean async;

    private Driver(boolean async) {
        this.async = async;
    }

    public static void main(String[] args) throws IOException {
        String mode = args.length == 0 ? "blocking" : String.join(" ", args);
        if (!mode.equals("blocking") && !mode.equals("async")) {
            System.err.println("usage: driver [blocking|async]");
            System.exit(2);
        }
        new Driver(mode.equals("async")).run();
    }

    private void run() throws IOException {
        var threads = Executors.newCachedThreadPool();
        var pending = new Phaser(1);
        var in = new BufferedReader(new InputStreamReader(System.in, UTF_8));

        try {
            for (String line; (line = in.readLine()) != null; ) {
                Request r = gson.fromJson(line, Request.class);
                if (r.op.equals("watch")) { // A watch ends only with its client, so nothing waits for it.
                    threads.execute(() -> respond(r));
                } else {
                    pending.register();
                    CompletableFuture.runAsync(() -> respond(r), threads).thenRun(pending::arriveAndDeregister);
                }
            }

            pending.arriveAndAwaitAdvance();
        } finally {
            clients.values().forEach(LianaClient::close);
            threads.shutdown();
        }
    }

    private void respond(Request r) {
        try {
            write(r, handle(r));
        } catch (RuntimeException | Error thrown) {
            Throwable cause = thrown instanceof CompletionException ? thrown.getCause() : thrown;
            if (r.op.equals("watch") && !clients.containsKey(r.client)) {
                return;
            }
            write(r, Map.of("error", cause instanceof LianaException e ? describe(e)
                    : Map.of("kind", cause instanceof IllegalArgumentException ? "invalid" : "other",
                            "message", cause.toString())));
        }
    }

    private void write(Request r, Map<String, ?> fields) {
        var response = new HashMap<String, Object>(fields);
        response.put("id", r.id);
        out.println(gson.toJson(response));
    }

    private static Map<String, ?> describe(LianaException e) {
        Optional<QuotaStatus> quota = e instanceof LianaException.QuotaExceeded exceeded
                ? Optional.of(new QuotaStatus(exceeded.remaining(), exceeded.resetAt())) : Optional.empty();
        return withQuota(
                Map.of("kind", kind(e), "reason", e.reason(), "message", e.getMessage(), "metadata", e.metadata()),
                quota);
    }

    private static String kind(LianaException e) {
        return switch (e) {
            case LianaException.Invalid _ -> "invalid";
            case LianaException.NotFound _ -> "not_found";
            case LianaException.QuotaExceeded _ -> "quota_exceeded";
            case LianaException.ConditionFailed _ -> "condition_failed";
            case LianaException.ListFull _ -> "list_full";
            case LianaException.LabelLimit _ -> "label_limit";
            case LianaException.WriteTooOld _ -> "write_too_old";
            case LianaException.VertexInactive _ -> "vertex_inactive";
            case LianaException.VertexBusy _ -> "vertex_busy";
            case LianaException.ChangesTrimmed _ -> "changes_trimmed";
            case LianaException.Unauthorized _ -> "unauthorized";
            case LianaException.Unavailable _ -> "unavailable";
            case LianaException.OutcomeUnknown _ -> "outcome_unknown";
            case LianaException.InversePending _ -> "inverse_pending";
            case LianaException.WrongCluster _ -> "wrong_cluster";
            default -> "other";
        };
    }

    private Map<String, ?> handle(Request r) {
        switch (r.op) {
            case "connect" -> connect(r);
            case "close" -> {
                LianaClient client = client(r);
                clients.remove(r.client);
                sessions.keySet().removeIf(key -> key.get(0).equals(r.client));
                client.close();
            }
            case "session" -> sessions.put(List.of(r.client, r.session), client(r).session(r.token));
            case "watch" -> watch(r);
            default -> {
                return call(r);
            }
        }
        return Map.of();
    }

    private void connect(Request r) {
        var builder = LianaClient.builder(r.addrs).apiKey(r.apiKey);
        if (r.maxStalenessMs != null) {
            builder.maxStaleness(Duration.ofMillis(r.maxStalenessMs));
        }
        if (!r.caFile.isEmpty()) {
            builder.tls(Path.of(r.caFile));
        }
        if (r.maxWaitingCalls != 0) {
            builder.maxWaitingCalls(r.maxWaitingCalls);
        }
        var ended = new LongAdder();
        if (!r.traceparent.isEmpty()) {
            builder.observer(method -> new CountedCall(r.traceparent, ended));
        }
        observed.put(r.client, ended);
        clients.put(r.client, builder.build());
    }

    private record CountedCall(String traceparent, LongAdder ended) implements CallObserver.ObservedCall {
        @Override
        public void end(Throwable error) {
            ended.increment();
        }
    }

    private Map<String, ?> call(Request r) {
        return switch (r.op) {
            case "token" -> Map.of("token", session(r).token());
            case "add" -> {
                var options = r.options(WriteOption.ForAddEdge[]::new);
                var result = call(r, l -> l.addEdge(r.edge(), options), l -> l.addEdge(r.edge(), options));
                yield withQuota(withCount("changed", result.changed(), result.count()), result.quota());
            }
            case "delete" -> {
                var options = r.options(WriteOption.ForDeleteEdge[]::new);
                var result = call(r, l -> l.deleteEdge(r.edge(), options), l -> l.deleteEdge(r.edge(), options));
                yield withQuota(withCount("changed", result.changed(), result.count()), result.quota());
            }
            case "update" -> {
                Edge edge = r.edge();
                var options = r.options(WriteOption.ForUpdateEdge[]::new);
                var result = call(r, l -> l.updateEdge(edge, options), l -> l.updateEdge(edge, options));
                yield Map.of("changed", result.changed());
            }
            case "toggle" -> {
                Edge edge = r.edge();
                var options = r.options(WriteOption.ForToggleEdge[]::new);
                var result = call(r, l -> l.toggleEdge(edge, options), l -> l.toggleEdge(edge, options));
                yield withQuota(withCount("exists", result.exists(), result.count()), result.quota());
            }
            case "has" -> Map.of("exists", call(r, l -> l.hasEdge(r.edge()), l -> l.hasEdge(r.edge())));
            case "count" -> Map.of("count",
                    call(r, l -> l.countEdges(r.list()), l -> l.countEdges(r.list())).toString());
            case "series" -> series(r);
            case "list" -> Map.of("ids", map(list(r), e -> (r.in ? e.src() : e.dst()).id()));
            case "edges" -> {
                var page = call(r, l -> l.listEdges(r.list(), 100, ""), l -> l.listEdges(r.list(), 100, ""));
                yield Map.of("edges", map(page.items(), Driver::describe));
            }
            case "feed" -> feed(r);
            case "mutate" -> {
                List<Mutation> batch = map(r.mutations, Driver::mutation);
                var options = r.options(WriteOption.ForMutateEdges[]::new);
                yield writeBatch(r, l -> l.mutateEdges(batch, options), l -> l.mutateEdges(batch, options));
            }
            case "incr_batch" -> {
                List<Increment> batch = map(r.vertices, v -> Increment.of(Request.vertex(v).metric(r.metric), r.delta));
                yield writeBatch(r, l -> l.batchIncrBy(batch), l -> l.batchIncrBy(batch));
            }
            case "incr" -> {
                Counter c = Request.vertex(r.vertex).metric(r.metric);
                var options = r.options(WriteOption.ForIncrBy[]::new);
                var result = call(r, l -> l.incrBy(c, r.delta, options), l -> l.incrBy(c, r.delta, options));
                yield withQuota(Map.of("value", Long.toString(result.value())), result.quota());
            }
            case "get" -> {
                Counter c = Request.vertex(r.vertex).metric(r.metric);
                yield Map.of("value", call(r, l -> l.getCounter(c), l -> l.getCounter(c)).toString());
            }
            case "window" -> sumWindow(r);
            case "feed_window" -> feedWindow(r);
            case "totals" -> {
                Totals totals = call(r, Liana::getTotals, AsyncLiana::getTotals);
                yield Map.of("counts", map(totals.edges(), t -> t.type() + " " + t.dstType() + " " + t.count()),
                        "metrics", map(totals.metrics(), t -> t.vertexType() + " " + t.metric() + " " + t.sum()));
            }
            case "count_members" -> countMembers(r);
            case "job" -> runJob(r);
            case "clear" -> {
                EdgeList list = r.list().between(Instant.parse(r.since), Instant.parse(r.until));
                call(r, l -> l.clearEdges(list), l -> l.clearEdges(list));
                call(r, l -> l.waitForJob(list.vertex()), l -> l.waitForJob(list.vertex()));
                yield Map.of();
            }
            case "wait" -> waitForJob(r);
            case "observed" -> Map.of("calls", observed.get(r.client).sum());
            case "methods" -> {
                Class<?> api = async ? AsyncLiana.class : Liana.class;
                yield Map.of("ids", map(List.of(api.getMethods()), Method::getName));
            }
            case "exercise" -> Map.of("dump", Exercise.dump(view(r), r.method));
            default -> throw new UnsupportedOperationException("unknown op " + r.op);
        };
    }

    private <T> T call(Request r, Function<Liana, T> blocking, Function<AsyncLiana, CompletableFuture<T>> future) {
        try {
            return async ? future.apply(view(r).async()).join() : blocking.apply(view(r));
        } catch (CompletionException e) {
            throw e.getCause() instanceof LianaException cause ? cause : e;
        }
    }

    private Map<String, ?> writeBatch(Request r, Function<Liana, List<ItemResult>> blocking,
            Function<AsyncLiana, CompletableFuture<List<ItemResult>>> future) {
        Function<ItemResult, String> outcome =
                i -> !i.succeeded() ? i.error().reason() : i.changed() ? "CHANGED" : "UNCHANGED";
        try {
            return Map.of("results", map(call(r, blocking, future), outcome));
        } catch (LianaException.BatchFailed e) {
            return Map.of("results", map(e.results(), outcome), "failed", true);
        }
    }

    private LianaClient client(Request r) {
        return Objects.requireNonNull(clients.get(r.client), () -> "unknown client " + r.client);
    }

    private Session session(Request r) {
        return sessions.computeIfAbsent(List.of(r.client, r.session), key -> client(r).session());
    }

    private Liana view(Request r) {
        Liana view = (r.session.isEmpty() ? client(r) : session(r))
                .withTimeout(Duration.ofMillis(r.timeoutMs == 0 ? 5000 : r.timeoutMs));
        if (r.maxStalenessMs != null) {
            view = view.withMaxStaleness(Duration.ofMillis(r.maxStalenessMs));
        }
        return r.linearizable ? view.linearizable() : view;
    }

    private static Map<String, ?> withCount(String name, boolean value, OptionalLong count) {
        return count.isEmpty() ? Map.of(name, value) : Map.of(name, value, "count", Long.toString(count.getAsLong()));
    }

    private static Map<String, ?> withQuota(Map<String, ?> fields, Optional<QuotaStatus> quota) {
        var all = new HashMap<String, Object>(fields);
        quota.ifPresent(q -> all.put("quota", Map.of("remaining", q.remaining(), "reset_at", q.resetAt().toString())));
        return all;
    }

    private static <A, B> List<B> map(List<A> list, Function<A, B> convert) {
        return list == null ? List.of() : list.stream().map(convert).toList();
    }

    private static Mutation mutation(Request m) {
        return switch (m.op) {
            case "add" -> Mutation.add(m.edge());
            case "delete" -> Mutation.delete(m.edge());
            case "update" -> Mutation.update(m.edge(), m.options(WriteOption.ForUpdateMutation[]::new));
            default -> throw new UnsupportedOperationException("unknown mutation " + m.op);
        };
    }

    private Map<String, ?> runJob(Request r) {
        try {
            return Map.of("results", awaitJob(r, startJob(r)));
        } catch (LianaException.VerticesRejected e) {
            return Map.of("results", awaitJob(r, e.job()), "failed", true);
        }
    }

    private VertexJob startJob(Request r) {
        List<Vertex> vertices = map(r.vertices, Request::vertex);
        return switch (r.method) {
            case "hide" -> call(r, l -> l.hideVertices(vertices), l -> l.hideVertices(vertices));
            case "unhide" -> call(r, l -> l.unhideVertices(vertices), l -> l.unhideVertices(vertices));
            case "delete" -> call(r, l -> l.deleteVertices(vertices), l -> l.deleteVertices(vertices));
            default -> throw new UnsupportedOperationException("unknown job " + r.method);
        };
    }

    /** Waits for a job, and returns its rejected vertices. */
    private List<String> awaitJob(Request r, VertexJob job) {
        call(r, l -> l.waitForJobs(job.unfinished()), l -> l.waitForJobs(job.unfinished()));
        return map(job.rejected(), v -> v.vertex() + " " + v.reason());
    }

    private Map<String, ?> waitForJob(Request r) {
        Vertex vertex = Request.vertex(r.vertex);
        Duration maxWait = Duration.ofMillis(r.maxWaitMs);
        if (maxWait.isZero()) {
            call(r, l -> l.waitForJob(vertex), l -> l.waitForJob(vertex));
        } else {
            call(r, l -> l.waitForJob(vertex, maxWait), l -> l.waitForJob(vertex, maxWait));
        }
        return Map.of();
    }

    private List<Edge> list(Request r) {
        if (!async) {
            return view(r).edges(r.list(), r.pageSize).stream().toList();
        }
        var edges = new ArrayList<Edge>();
        view(r).async().edges(r.list(), r.pageSize, edges::add).join();
        return edges;
    }

    private static Map<String, ?> describe(Edge e) {
        return Map.of("src", e.src().type() + ":" + e.src().id(), "type", e.type(),
                "dst", e.dst().type() + ":" + e.dst().id(), "time", micros(e.time()), "labels", e.labels(),
                "properties", e.properties(), "expire_at", micros(e.expireAt()));
    }

    private static long micros(Instant time) {
        return time == null ? 0 : ChronoUnit.MICROS.between(Instant.EPOCH, time);
    }

    private Map<String, ?> feed(Request r) {
        ListKind incoming = ListKind.in(r.type);
        var builder = FeedQuery.builder().count(incoming).viewerEdge(r.type);
        FeedQuery query = (r.metric.isEmpty() ? builder : builder.metric(r.metric)).build();
        Vertex viewer = r.viewer.isEmpty() ? null : Request.vertex(r.viewer);
        List<Vertex> vertices = map(r.ids, id -> Vertex.of(r.vertexType, id));
        List<FeedItem> items =
                call(r, l -> l.getVertices(viewer, vertices, query), l -> l.getVertices(viewer, vertices, query));
        return Map.of("counts", map(items, i -> Long.toString(i.count(incoming))),
                "exists", map(items, i -> i.viewerHas(r.type)),
                "metrics", r.metric.isEmpty() ? List.of() : map(items, i -> Long.toString(i.metric(r.metric))));
    }

    private Map<String, ?> sumWindow(Request r) {
        Vertex v = Request.vertex(r.vertex);
        WindowSum sum = r.byPeriod
                ? call(r, l -> l.getMetricPeriods(v, r.window()), l -> l.getMetricPeriods(v, r.window()))
                : call(r, l -> l.getMetricWindow(v, r.window()), l -> l.getMetricWindow(v, r.window()));
        return Map.of("value", Long.toString(sum.value()), "range", describe(sum.range()),
                "periods", map(sum.periods(), Object::toString));
    }

    private Map<String, ?> series(Request r) {
        EdgeList list = r.list().between(r.window().since(), r.window().until());
        List<PeriodCount> periods =
                call(r, l -> l.countEdgesByPeriod(list, r.calendar()), l -> l.countEdgesByPeriod(list, r.calendar()));
        return Map.of("periods",
                map(periods, p -> p.since().getEpochSecond() + " " + p.until().getEpochSecond() + " " + p.count()));
    }

    private Map<String, ?> feedWindow(Request r) {
        FeedQuery query = FeedQuery.builder().metricWindow(r.window()).build();
        List<Vertex> vertices = map(r.ids, id -> Vertex.of(r.vertexType, id));
        List<FeedItem> items =
                call(r, l -> l.getVertices(null, vertices, query), l -> l.getVertices(null, vertices, query));
        List<WindowSum> sums = map(items, item -> item.metricWindow(r.window()));
        return Map.of("metrics", map(sums, s -> Long.toString(s.value())), "range", describe(sums.get(0).range()));
    }

    private static Map<String, ?> describe(PeriodRange range) {
        return Map.of("since", range.since().toString(), "until", range.until().toString(),
                "step_seconds", range.step().toSeconds());
    }

    private Map<String, ?> countMembers(Request r) {
        EdgeList a = Request.vertex(r.vertices.get(0)).out(r.type);
        EdgeList b = Request.vertex(r.vertices.get(1)).out(r.type);
        SetQuery set = r.method.equals("difference") ? SetQuery.difference(a, b) : SetQuery.intersection(a, b);
        SetQuery limited = set.withMaxEdges(r.maxEdges);
        MemberCount n = call(r, l -> l.countMembers(limited, r.token), l -> l.countMembers(limited, r.token));
        return Map.of("value", Long.toString(n.count()), "limit_reached", n.limitReached(), "token", n.nextPageToken());
    }

    private void watch(Request r) {
        WatchQuery all = r.fromOldest ? WatchQuery.fromOldest() : WatchQuery.fromNow();
        WatchQuery query = r.type.isEmpty() ? all : all.withEdgeTypes(r.type);

        var started = new AtomicBoolean();
        Consumer<ChangeBatch> handler = batch -> {
            if (!started.getAndSet(true)) {
                write(r, Map.of("started", true));
            }
            for (var change : batch.changes()) {
                Edge edge = change.edge();
                var fields = Map.of("kind", change.kind().name(), "cause", change.cause().name(),
                        "src", edge.src().toString(), "dst", edge.dst().toString());
                write(r, Map.of("change", fields, "token", batch.token(), "resume_token", batch.resumeToken()));
            }
        };

        if (async) {
            view(r).async().watch(query, handler).join();
            return;
        }

        try (Watch watch = view(r).watch(query)) {
            watch.forEach(handler);
        }
    }
}
