package io.github.lianadb.conformance;

import static io.github.lianadb.client.WriteOption.*;

import io.github.lianadb.client.*;
import java.time.DayOfWeek;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;

/** Calls a typed method with every option. Both modes use the blocking calls, which wrap the asynchronous ones. */
final class Exercise {
    private static final Instant TIME = Instant.parse("2024-01-02T03:04:05.000006Z");
    private static final Instant LATER = TIME.plusSeconds(60);
    private static final Vertex USER = Vertex.of("user", "ann");
    private static final Vertex NOTE = Vertex.of("note", "first");
    private static final List<Vertex> VERTICES = List.of(USER, NOTE, Vertex.of("user", "bob"));
    private static final Edge EDGE = new Edge(USER, "like", NOTE, TIME, List.of("fire"), Map.of("k", "v"), LATER);
    private static final ListKind LIKES = ListKind.in("like");
    private static final ListKind KIND = LIKES.withNeighborType("user").withLabel("fire");
    private static final EdgeList LIST = KIND.of(NOTE).between(TIME, LATER);
    private static final EdgeList OPERAND = LIST.withLabel("");
    private static final SetQuery SET = SetQuery.intersection(OPERAND, OPERAND).withMaxEdges(9);
    private static final List<Counter> COUNTERS =
            List.of(NOTE.metric("views"), Counter.of("key"), Counter.of(new byte[] {-1}));
    private static final MetricWindow WINDOW = MetricWindow.between("views", TIME, LATER);
    private static final FeedQuery FEED = FeedQuery.builder().count(KIND).metric("views").viewerEdge("like")
            .includeDetails().topLabels(KIND, 3).newestNeighbors(KIND, 3)
            .metricWindow(WINDOW).metricWindow(MetricWindow.last("views", Duration.ofHours(1))).build();
    private static final PeriodCalendar WEEKS = PeriodCalendar.of(ChronoUnit.WEEKS, ZoneId.of("Europe/Berlin"));
    private static final RequestId ID = requestId("id");
    private static final WithQuota QUOTA = quota(
            Quota.perDay("daily", 5).withOffset(ZoneOffset.ofHours(8)).withTimeZone(ZoneId.of("Europe/Berlin")));
    private static final WithCondition CONDITION = unlessReverseExists("block");
    private static final ForUpdateMutation MASK = updateMask(Edge.Field.TIME);
    private static final ForIncrement RECEIPT_TTL = receiptTtl(Duration.ofHours(1));
    private static final ForIncrement[] INCREMENT_OPTIONS =
            {min(1), max(9), expireAt(LATER), QUOTA, receipt("r"), RECEIPT_TTL, time(TIME)};

    private Exercise() {}

    static String dump(Liana liana, String method) {
        try {
            return call(liana, method).toString();
        } catch (LianaException.BatchFailed e) {
            return describe(e.results()).toString();
        } catch (LianaException.VerticesRejected e) {
            return e.job().toString();
        } catch (LianaException e) {
            return e + " " + e.metadata();
        }
    }

    private static Object call(Liana liana, String method) {
        return switch (method) {
            case "addEdge" -> liana.addEdge(
                    EDGE, ID, CONDITION, forwardOnly(), returnCount(), allow1970(), QUOTA, upsert(), allowOld());
            case "updateEdge" -> liana.updateEdge(EDGE, ID, CONDITION, forwardOnly(), returnCount(), allow1970(), MASK);
            case "toggleEdge" -> liana.toggleEdge(
                    EDGE, ID, CONDITION, forwardOnly(), returnCount(), allow1970(), QUOTA);
            case "deleteEdge" -> liana.deleteEdge(
                    EDGE, ID, CONDITION, forwardOnly(), returnCount(), allow1970(), deleteAt(TIME), allowOld());
            case "mutateEdges" -> {
                var batch = List.of(Mutation.add(EDGE, QUOTA, CONDITION), Mutation.update(EDGE, MASK),
                        Mutation.delete(EDGE));
                yield describe(liana.mutateEdges(batch, ID, forwardOnly(), allow1970(), allowOld(), asImport()));
            }
            case "getEdge" -> liana.getEdge(EDGE);
            case "hasEdge" -> liana.hasEdge(EDGE);
            case "hasEdges" -> List.of(liana.hasEdges(List.of(EDGE)), liana.getEdges(List.of(EDGE)));
            case "listEdges" -> liana.listEdges(LIST.withoutDetails().withHidden(), 9, "page");
            case "listEdgesVia" -> liana.listEdgesVia(LIST, Via.of(KIND).withLimit(3).withExtraTypes("like"), 9, null);
            case "edges" -> liana.edges(LIST.withSkip(3)).stream().findFirst();
            case "countEdges" -> liana.countEdges(LIST);
            case "countEdgesByPeriod" -> List.of(
                    liana.countEdgesByPeriod(LIST, PeriodCalendar.of(ChronoUnit.DAYS, ZoneOffset.ofHours(8))),
                    liana.countEdgesByPeriod(LIST, WEEKS.withWeekStart(DayOfWeek.SUNDAY)));
            case "batchCountEdges" -> liana.batchCountEdges(List.of(NOTE), List.of(KIND), TIME, LATER);
            case "topLabels" -> liana.topLabels(OPERAND, 3);
            case "getVertices" -> getVertices(liana);
            case "getRanking" -> liana.getRanking("top", 3);
            case "getTotals" -> liana.getTotals();
            case "traverse" -> {
                Step step = Step.of(OPERAND.kind()).withOrder(Order.OLDEST_FIRST).between(TIME, LATER).withLimit(3);
                yield liana.traverse(Traversal.from(NOTE, step).withDepth(2).withLimit(5).withMaxEdges(9));
            }
            case "combineLists" -> liana.combineLists(SET, 9, "page");
            case "countMembers" -> liana.countMembers(SET, "page");
            case "members" -> liana.members(SET).stream().findFirst();
            case "intersectMany" -> liana.intersectMany(IntersectQuery.of(OPERAND, LIKES, List.of(NOTE))
                    .between(TIME, LATER).withLimit(3).withMaxEdges(9).withCounts());
            case "deleteVertex" -> liana.deleteVertex(USER);
            case "hideVertex" -> liana.hideVertex(USER);
            case "unhideVertex" -> liana.unhideVertex(USER);
            case "deleteVertices" -> liana.deleteVertices(VERTICES);
            case "hideVertices" -> liana.hideVertices(VERTICES);
            case "unhideVertices" -> liana.unhideVertices(VERTICES);
            case "clearEdges" -> liana.clearEdges(LIKES.of(NOTE).between(TIME, LATER));
            case "getVertexJob" -> liana.getVertexJob(USER, "like");
            case "getVertexJobs" -> liana.getVertexJobs(VERTICES);
            case "listJobs" -> liana.listJobs();
            case "incrBy" -> COUNTERS.stream()
                    .map(c -> liana.incrBy(c, 2, min(1), max(9), expireAt(LATER), QUOTA, receipt("r"), RECEIPT_TTL, ID,
                            time(TIME)))
                    .toList();
            case "batchIncrBy" -> describe(liana.batchIncrBy(
                    COUNTERS.stream().map(c -> Increment.of(c, 2, INCREMENT_OPTIONS)).toList(), ID, asImport()));
            case "getCounter" -> liana.getCounter(COUNTERS.get(0));
            case "getCounters" -> liana.getCounters(COUNTERS);
            case "getMetrics" -> liana.getMetrics(NOTE, "views");
            case "getMetricWindow" -> liana.getMetricWindow(NOTE, WINDOW);
            case "getMetricPeriods" -> liana.getMetricPeriods(NOTE, WINDOW);
            case "setCounter" -> {
                COUNTERS.forEach(c -> liana.setCounter(c, 2, ID, expireAt(LATER), asImport()));
                yield "";
            }
            case "deleteCounter" -> COUNTERS.stream().map(c -> liana.deleteCounter(c, ID, asImport())).toList();
            case "watch" -> {
                WatchQuery query = WatchQuery.fromOldest().completeAfter(TIME).withKinds(Change.Kind.EDGE_ADDED)
                        .withEdgeTypes("like").withVertexTypes("note").withVertex(NOTE)
                        .withHeartbeat(Duration.ofSeconds(1)).untilCaughtUp();
                yield List.of(firstBatch(liana, query), firstBatch(liana, query.resumeAfter("token")));
            }
            default -> throw new UnsupportedOperationException("unknown method " + method);
        };
    }

    private static List<String> describe(List<ItemResult> results) {
        return results.stream().map(r -> r.succeeded() ? r.toString() : r + " " + r.error().metadata()).toList();
    }

    private static List<?> getVertices(Liana liana) {
        FeedItem item = liana.getVertices(USER, List.of(NOTE), FEED).get(0);
        return List.of(item.count(KIND), item.metric("views"), item.viewerEdge("like"), item.topLabels(KIND),
                item.newestNeighbors(KIND), item.metricWindow(WINDOW));
    }

    private static ChangeBatch firstBatch(Liana liana, WatchQuery query) {
        try (Watch watch = liana.watch(query)) {
            return watch.iterator().next();
        }
    }
}
