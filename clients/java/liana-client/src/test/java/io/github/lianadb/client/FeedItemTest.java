package io.github.lianadb.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class FeedItemTest {
    private static final Vertex USER = Vertex.of("user", 42);
    private static final Vertex NOTE = Vertex.of("note", 7);
    private static final ListKind LIKES = ListKind.in("like");
    private static final ListKind REACTIONS = ListKind.in("reaction");
    private static final MetricWindow DAY = MetricWindow.last("views", Duration.ofDays(1));
    private static final MetricWindow WEEK = MetricWindow.last("views", Duration.ofDays(7));
    private static final FeedQuery QUERY = FeedQuery.builder()
            .count(LIKES).count(REACTIONS)
            .metric("views").metric("claps")
            .metricWindow(DAY).metricWindow(WEEK)
            .viewerEdge("like").viewerEdge("reaction").includeDetails()
            .topLabels(LIKES, 2).topLabels(REACTIONS, 2)
            .newestNeighbors(LIKES, 1).newestNeighbors(REACTIONS, 1)
            .build();

    @Test
    void aBuiltItemHasTheGivenValuesAndIsOtherwiseEmpty() {
        Instant time = Instant.parse("2024-01-01T00:00:00Z");
        var edge = new Edge(USER, "reaction", NOTE, time, List.of("fire"), Map.of("via", "tv"), time.plusSeconds(1));
        var labels = new LabelCounts(Map.of("fire", 3L, "wow", 2L), 1);
        var range = new PeriodRange(time, time.plus(Duration.ofDays(8)), Duration.ofDays(1));
        FeedItem item = FeedItem.builder(QUERY, NOTE).count(REACTIONS, 6).metric("claps", 9).viewerEdge(edge)
                .topLabels(REACTIONS, labels).newestNeighbors(REACTIONS, List.of(USER))
                .metricWindow(WEEK, 4, range).build();

        assertEquals(6, item.count(REACTIONS));
        assertEquals(9, item.metric("claps"));
        assertEquals(new WindowSum(4, range, List.of()), item.metricWindow(WEEK));
        assertEquals(Optional.of(edge), item.viewerEdge("reaction"));
        assertEquals(labels, item.topLabels(REACTIONS));
        assertEquals(List.of(USER), item.newestNeighbors(REACTIONS));

        assertEquals(0, item.count(LIKES));
        assertEquals(0, item.metric("views"));
        assertEquals(0, item.metricWindow(DAY).value());
        assertFalse(item.viewerHas("like"));
        assertEquals(new LabelCounts(Map.of(), 0), item.topLabels(LIKES));
        assertEquals(List.of(), item.newestNeighbors(LIKES));
    }

    @Test
    void theBuilderRejectsWhatTheQueryCannotReturn() {
        var builder = FeedItem.builder(QUERY, NOTE).viewerEdge(Edge.of(USER, "like", NOTE));
        Edge toOtherNote = Edge.of(USER, "reaction", Vertex.of("note", 8));
        Edge fromOtherUser = Edge.of(Vertex.of("user", 43), "reaction", NOTE);

        assertThrows(IllegalArgumentException.class, () -> builder.metric("shares", 1));
        assertThrows(IllegalArgumentException.class, () -> builder.viewerEdge(toOtherNote));
        assertThrows(IllegalArgumentException.class, () -> builder.viewerEdge(fromOtherUser));

        builder.topLabels(LIKES, new LabelCounts(Map.of("a".repeat(256), 1L), 0));
        assertThrows(IllegalArgumentException.class, builder::build);
    }
}
