package io.github.lianadb.junit;

import static io.github.lianadb.client.WriteOption.quota;
import static io.github.lianadb.client.WriteOption.returnCount;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.lianadb.client.*;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CompletionException;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

/** Tests the parts of the client's API that the conformance suite does not use. */
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class ClientTest {
    @RegisterExtension
    static final LianaExtension LIANA = new LianaExtension(LianaServer.builder().schema("""
            vertices:
              - name: user
              - {name: note, metrics: [{name: views}, {name: shares}]}
              - {name: tag, ids: string}
            edges:
              - {name: like, from: user, to: note}
              - {name: reaction, from: user, to: note, labels: one}
              - {name: follow, from: user, to: user}
              - {name: subscribe, from: user, to: tag}
            rankings:
              - {name: most_shared, metric: shares}
            """));
    private static final Instant TIME = Instant.parse("2024-01-02T03:04:05.000006Z");

    private final Session session = LIANA.client().session();

    private static Vertex user(long id) {
        return Vertex.of("user", id);
    }

    private static Vertex note(long id) {
        return Vertex.of("note", id);
    }

    @Test
    void writesKeepTheDetailsOfAnEdge() {
        Edge key = Edge.of(user(1), "reaction", note(1));
        Edge edge = key.withLabels("fire").withTime(TIME).withProperties(Map.of("from", "feed"))
                .withExpireAt(Instant.parse("2200-01-01T00:00:00Z"));
        assertThrows(LianaException.NotFound.class, () -> session.updateEdge(edge));
        assertEquals(new WriteResult(true, true, OptionalLong.of(1), "", Optional.empty()),
                session.addEdge(edge, returnCount()));
        assertEquals(edge, session.getEdge(key));
        assertEquals(List.of(edge), session.listEdges(note(1).in("reaction").withLabel("fire"), 9, null).items());
        assertEquals(new WriteResult(true, false, OptionalLong.empty(), "fire", Optional.empty()),
                session.addEdge(key.withLabels("wow"), WriteOption.upsert()));
        assertFalse(session.deleteEdge(edge).changed());
        assertFalse(session.toggleEdge(key.withLabels("wow")).exists());
        assertThrows(LianaException.NotFound.class, () -> session.getEdge(key));
    }

    @Test
    void optionsApplyOrFail() {
        Edge like = Edge.of(user(2), "like", note(2));
        assertThrows(LianaException.ConditionFailed.class,
                () -> session.addEdge(like, WriteOption.ifExists("reaction")));
        assertTrue(session.toggleEdge(like, WriteOption.requestId("once"), WriteOption.forwardOnly()).exists());
        assertTrue(session.toggleEdge(like, WriteOption.requestId("once"), WriteOption.forwardOnly()).exists());
        assertThrows(LianaException.Invalid.class, () -> session.updateEdge(like, WriteOption.updateMask()));
        session.addEdge(Edge.of(user(2), "follow", user(20)));
        assertThrows(LianaException.ConditionFailed.class,
                () -> session.addEdge(Edge.of(user(20), "follow", user(2)), WriteOption.unlessReverseExists("follow")));
    }

    @Test
    void countersHaveBoundsAndQuotas() {
        Counter views = note(3).metric("views");
        var five = quota(Quota.perDay("user:3", 5));
        IncrResult first = session.incrBy(views, 4, five, WriteOption.requestId("views"));
        assertEquals(new IncrResult(4, true, first.quota()), first);
        assertEquals(1, first.quota().orElseThrow().remaining());
        assertEquals(new IncrResult(4, false, Optional.empty()), session.incrBy(views, 2, WriteOption.max(5)));
        List<ItemResult> results = assertThrows(LianaException.BatchFailed.class, () -> session.batchIncrBy(
                List.of(Increment.of(Counter.of("visits"), 7), Increment.of(views, 6, five)))).results();
        assertEquals(new ItemResult(true, 7, "", Optional.empty(), null), results.get(0));
        var error = assertInstanceOf(LianaException.QuotaExceeded.class, results.get(1).error());
        assertEquals(0, error.resetAt().getEpochSecond() % 86400);
        assertEquals(List.of(4L, 7L),
                session.getCounters(List.of(views, Counter.of("visits"))).stream().map(CounterValue::value).toList());
    }

    @Test
    void aFeedPageHasEachSelectedValue() {
        Edge reaction = Edge.of(user(4), "reaction", note(4)).withLabels("wow").withTime(TIME);
        session.addEdge(reaction);
        session.addEdge(Edge.of(user(40), "reaction", note(4)).withLabels("fire"));
        ListKind reactions = ListKind.in("reaction");
        FeedQuery query = FeedQuery.builder().count(reactions).count(reactions.withLabel("wow")).viewerEdge("reaction")
                .includeDetails().topLabels(reactions, 1).newestNeighbors(reactions, 1).build();
        List<FeedItem> page = session.getVertices(user(4), List.of(note(44), note(4)), query);
        FeedItem item = page.get(1);
        assertEquals(List.of(2L, 1L), List.of(item.count(reactions), item.count(reactions.withLabel("wow"))));
        assertEquals(Optional.of(reaction), item.viewerEdge("reaction"));
        assertEquals(Optional.empty(), page.get(0).viewerEdge("reaction"));
        assertEquals(new LabelCounts(Map.of("fire", 1L), 1), item.topLabels(reactions));
        assertEquals(item.topLabels(reactions), session.topLabels(reactions.of(note(4)), 1));
        assertEquals(List.of(user(40)), item.newestNeighbors(reactions));
        assertThrows(IllegalArgumentException.class, () -> item.metric("views"));
        assertFalse(session.getVertices(null, List.of(note(4)), query).get(0).viewerHas("reaction"));
        assertEquals(List.of(), session.getVertices(user(4), List.of(), query));
    }

    @Test
    void aFeedPageDistinguishesStringIdsThatLookLikeNumbers() {
        session.addEdge(Edge.of(user(5), "subscribe", Vertex.of("tag", "7")));
        FeedQuery query = FeedQuery.builder().viewerEdge("subscribe").build();
        for (String id : List.of("7", "07", "+7", "18446744073709551623")) {
            FeedItem item = session.getVertices(user(5), List.of(Vertex.of("tag", id)), query).get(0);
            assertEquals(id.equals("7"), item.viewerHas("subscribe"), id);
        }
    }

    @Test
    void listsHavePagesOrdersAndWindows() {
        List<Edge> edges = IntStream.range(0, 5)
                .mapToObj(i -> Edge.of(user(6), "like", note(60 + i)).withTime(TIME.plusSeconds(i))).toList();
        assertTrue(session.mutateEdges(edges.stream().map(Mutation::add).toList()).stream()
                .allMatch(ItemResult::changed));
        EdgeList likes = user(6).out("like").withOrder(Order.OLDEST_FIRST);
        assertThrows(LianaException.Invalid.class, () -> SetQuery.difference(likes, user(7).out("like")));
        Page<Edge> first = session.listEdges(likes, 3, null);
        assertEquals(new Page<>(edges.subList(3, 5), ""), session.listEdges(likes, 3, first.nextPageToken()));
        assertEquals(edges, session.edges(likes).stream().toList());
        assertEquals(edges.subList(1, 5), session.edges(likes.withSkip(1), 2).stream().toList());
        assertEquals(2, session.countEdges(likes.between(TIME.plusSeconds(1), TIME.plusSeconds(3))));
        assertEquals(5, session.countEdges(likes.between(Instant.EPOCH, Instant.MAX)));
    }

    @Test
    void traversalsAndSetsSpanSeveralResponses() {
        session.mutateEdges(IntStream.range(0, 3000)
                .mapToObj(i -> Mutation.add(Edge.of(user(7), "follow", user(7000 + i)))).toList());
        Session reader = LIANA.client().session();
        var traversal = Traversal.from(user(7), Step.of(ListKind.out("follow")).withLimit(5000));
        assertEquals(3000, reader.linearizable().traverse(traversal).vertices().size());
        assertFalse(reader.token().isEmpty());

        var union = SetQuery.union(user(7).out("follow"), user(70).out("follow"));
        assertEquals(2, session.combineLists(union, 2, null).items().size());
        assertEquals(3000, session.members(union).stream().count());
        var members = new ArrayList<Member>();
        session.async().members(union, 2000, members::add).join();
        assertEquals(3000, members.size());
    }

    @Test
    void jobsHideAndClearEdges() {
        Duration wait = Duration.ofMinutes(1);
        EdgeList likes = user(11).out("like");
        session.addEdge(Edge.of(user(11), "like", note(11)));
        session.hideVertex(user(11));
        assertEquals(VertexJob.State.HIDDEN, session.waitForJob(user(11), wait).state());
        assertEquals("VERTEX_HIDDEN",
                assertThrows(LianaException.class, () -> session.addEdge(Edge.of(user(11), "like", note(7)))).reason());
        session.unhideVertex(user(11));
        session.waitForJob(user(11));
        for (EdgeList part : List.of(likes.withLabel("a"), likes.withNeighborType("note"), likes.withSkip(1),
                likes.between(Instant.EPOCH, null), likes.between(null, Instant.EPOCH))) {
            assertThrows(LianaException.Invalid.class, () -> session.clearEdges(part));
        }
        assertEquals(1, session.linearizable().countEdges(likes));
        session.clearEdges(likes);
        session.waitForJob(user(11), "like", wait);
        assertEquals(0, session.linearizable().countEdges(likes));
    }

    @Test
    void batchReadsKeepTheOrderOfTheirArguments() {
        Edge like = Edge.of(user(12), "like", note(12)).withTime(TIME);
        session.addEdge(like);
        session.addEdge(Edge.of(user(120), "follow", user(12)));
        List<Edge> edges = List.of(Edge.of(user(120), "like", note(12)), like);
        assertEquals(List.of(false, true), session.hasEdges(edges));
        assertEquals(List.of(Optional.empty(), Optional.of(like)), session.getEdges(edges));
        List<Vertex> notes = List.of(note(120), note(12));
        assertEquals(List.of(List.of(0L, 0L), List.of(1L, 0L)),
                session.batchCountEdges(notes, List.of(ListKind.in("like"), ListKind.in("reaction"))));
        var friends = session.intersectMany(IntersectQuery.of(user(120).out("follow"), ListKind.in("like"), notes));
        assertEquals(List.of(), friends.get(0).members());
        assertEquals(TIME, friends.get(1).members().get(0).bTime());
    }

    @Test
    void timelinesMergeListsAndHiddenEdgesCanBeListed() {
        Edge like = Edge.of(user(131), "like", note(131)).withTime(TIME);
        session.addEdge(like);
        session.addEdge(Edge.of(user(130), "follow", user(131)));
        EdgeList likes = user(130).out("like");
        Via follows = Via.of(ListKind.out("follow"));
        assertEquals(new ViaPage(List.of(like), "", false), session.listEdgesVia(likes, follows, 10, ""));

        session.hideVertex(user(131));
        session.waitForJob(user(131));
        assertEquals(List.of(), session.linearizable().listEdgesVia(likes, follows, 10, "").items());
        assertEquals(List.of(like), session.listEdges(user(131).out("like").withHidden(), 10, "").items());
    }

    @Test
    void countersCanBeSetAndDeleted() {
        Counter views = note(13).metric("views");
        session.setCounter(views, 5);
        assertEquals(List.of(new CounterValue(views, 5, true, null)), session.getMetrics(note(13), "views"));
        Counter binary = Counter.of(new byte[] {-1, 0});
        session.setCounter(binary, 6);
        assertEquals(6, session.getCounter(binary));
        assertTrue(session.deleteCounter(binary));
        assertFalse(session.getCounters(List.of(binary)).get(0).exists());
    }

    @Test
    void aViewAsksForTheSessionOfEachCall(LianaClient client) {
        var current = new ThreadLocal<Session>();
        AsyncLiana view = client.withSessions(current::get).async();
        view.incrBy(Counter.of("view"), 1).join();
        current.set(session);
        view.incrBy(Counter.of("view"), 1).join();
        assertFalse(session.token().isEmpty());
    }

    @Test
    void aChainedWriteBelongsToTheSessionThatStartedTheChain(LianaClient client) {
        var current = new ThreadLocal<Session>();
        var writers = new ArrayList<String>();
        current.set(client.session(null, token -> writers.add("first request")));
        AsyncLiana view = client.withSessions(current::get).async();

        Counter counter = Counter.of("chain");
        view.getCounter(counter)
                .thenComposeAsync(value -> view.incrBy(counter, 1), task -> new Thread(task).start())
                .join();

        // An application may keep the view, so a later request must get its own writes.
        current.set(client.session(null, token -> writers.add("second request")));
        view.incrBy(counter, 1).join();
        assertEquals(List.of("first request", "second request"), writers);
    }

    @Test
    void theListenerRunsOnTheCallingThreadAfterWrites(LianaClient client) {
        var seen = new ArrayList<Object>();
        Session user = client.session(null, token -> seen.addAll(List.of(token, Thread.currentThread())));
        Edge like = Edge.of(user(8), "like", note(8));
        assertFalse(user.hasEdge(like));
        user.addEdge(like);
        assertEquals(List.of(user.token(), Thread.currentThread()), seen);
    }

    @Test
    void aWatchEndsWhenItHasCaughtUpOrIsClosed() {
        Edge like = Edge.of(user(9), "like", note(9)).withTime(TIME);
        session.addEdge(like);
        var query = WatchQuery.fromOldest().withVertex(user(9));
        var edges = new ArrayList<Edge>();
        try (Watch watch = session.watch(query.untilCaughtUp())) {
            watch.forEach(batch -> batch.changes().forEach(c -> edges.add(c.edge())));
        }
        assertEquals(List.of(like), edges);

        Watch endless = session.watch(query);
        endless.forEach(batch -> endless.close());
        var failing = session.async().watch(query, batch -> {
            throw new ArithmeticException();
        });
        assertInstanceOf(ArithmeticException.class, assertThrows(CompletionException.class, failing::join).getCause());
        assertThrows(LianaException.Invalid.class, () -> session.watch(query.withEdgeTypes("unknown")));
    }

    @Test
    void aRankingListsTheLargestCounts() throws InterruptedException {
        session.incrBy(note(10).metric("shares"), 3);
        while (session.getRanking("most_shared", 5).entries().isEmpty()) { // A ranking does not follow the session.
            Thread.sleep(20);
        }
        assertEquals(List.of(new RankedVertex(note(10), 3)), session.getRanking("most_shared", 5).entries());
    }

    @Test
    void anOversizedRequestIsInvalid() {
        Counter huge = Counter.of("k".repeat(20 << 20));
        assertThrows(LianaException.Invalid.class, () -> session.incrBy(huge, 1));
    }

    @Test
    void healthReportsEachNode(LianaServer server) {
        try (var client = LianaClient.builder(server.address(), "127.0.0.1:1").build()) {
            assertEquals(List.of(NodeHealth.State.SERVING, NodeHealth.State.UNREACHABLE),
                    client.health(Duration.ofMinutes(1)).stream().map(NodeHealth::state).toList());
        }
    }
}
