package io.github.lianadb.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.liana.v1.GetVerticesResponse;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import org.jspecify.annotations.NullMarked;
import org.junit.jupiter.api.Test;

@NullMarked
class DensePageTest {
    private static final Vertex USER = Vertex.of("user", 42);
    private static final Vertex NOTE = Vertex.of("note", 7);
    private static final ListKind LIKES = ListKind.in("like");
    private static final MetricWindow DAY = MetricWindow.last("views", Duration.ofDays(1));
    private static final FeedQuery QUERY = FeedQuery.builder().count(LIKES).metric("views").metricWindow(DAY)
            .viewerEdge("like").viewerEdge("reaction").includeDetails().topLabels(LIKES, 2).build();

    /** This is the page of two rows that the server's TestDenseTableFollowsTheFormat expects. */
    private static final byte[] NARROW = bytes("""
            04
            01000000 02000000 03000000 ffffffff 05000000 06000000
            00 02
            07000000 0161 0162 026364
            00000000 02000000 02000000 07000000 00000000
            02000000 09000000 00000000 08000000
            00000000 00000000 00000000
            00000000 00000000 0a000000 0b00000000000000 200c""");

    /** In this page, both rows have labels and the viewer's reaction, and the second one has a negative metric. */
    private static final byte[] WIDE = bytes("""
            08
            0100000000000000 0000000001000000 0300000000000000 ffffffffffffffff 0500000000000000 0600000000000000
            01 03
            04000000 0161 0162
            0000000000000000 0100000000000000 0200000000000000 0000000000000000 0400000000000000
            0100000000000000 0900000000000000 0000000000000000 0800000000000000
            00000000 08000000 08000000 0a00000000000000
            00000000 0b000000 16000000 0b00000000000000 1a0161 0c00000000000000 1a0162""");

    private static byte[] bytes(String hex) {
        return HexFormat.of().parseHex(hex.replaceAll("\\s", ""));
    }

    private static GetVerticesResponse.Builder response(byte[] dense) {
        var response = GetVerticesResponse.newBuilder().setDense(ByteString.copyFrom(dense));
        response.addMetricWindowsBuilder();
        return response;
    }

    private static List<FeedItem> decode(GetVerticesResponse.Builder response) {
        return FeedItem.fromPage(QUERY, response.build(), USER, List.of(NOTE, NOTE));
    }

    private static List<Long> values(FeedItem item) {
        return List.of(item.count(LIKES), item.metric("views"), item.metricWindow(DAY).value());
    }

    private static Edge edge(String type, long micros) {
        return Edge.of(USER, type, NOTE).withTime(Protos.instant(micros));
    }

    @Test
    void readsNarrowCells() {
        List<FeedItem> items = decode(response(NARROW));
        FeedItem first = items.get(0);
        FeedItem second = items.get(1);

        assertEquals(List.of(1L, 3L, 5L), values(first));
        assertEquals(new LabelCounts(Map.of("cd", 9L, "a", 8L), 7), first.topLabels(LIKES));
        assertEquals(List.of("cd", "a"), List.copyOf(first.topLabels(LIKES).top().keySet()));
        assertEquals(Optional.empty(), first.viewerEdge("reaction"));

        assertEquals(List.of(2L, 0xffffffffL, 6L), values(second));
        assertEquals(new LabelCounts(Map.of(), 0), second.topLabels(LIKES));
        assertFalse(second.viewerHas("like"));
        assertEquals(Optional.of(edge("reaction", 11).withExpireAt(Protos.instant(12))), second.viewerEdge("reaction"));
    }

    @Test
    void readsWideCellsAndGivesEachRowItsOwnEdge() {
        List<FeedItem> items = decode(response(WIDE));
        FeedItem first = items.get(0);
        FeedItem second = items.get(1);

        assertEquals(new LabelCounts(Map.of("b", 9L), 0), first.topLabels(LIKES));
        assertEquals(Optional.of(edge("like", 10)), first.viewerEdge("like"));
        assertEquals(Optional.of(edge("reaction", 11).withLabels("a")), first.viewerEdge("reaction"));

        assertEquals(List.of(1L << 32, -1L, 6L), values(second));
        assertEquals(new LabelCounts(Map.of("a", 8L), 4), second.topLabels(LIKES));
        assertEquals(Optional.empty(), second.viewerEdge("like"));
        assertEquals(Optional.of(edge("reaction", 12).withLabels("b")), second.viewerEdge("reaction"));
    }

    @Test
    void aColumnOfEdgesCanHaveSeveralBytes() {
        var query = FeedQuery.builder().viewerEdge("like").viewerEdge("reaction").build();
        var response = GetVerticesResponse.newBuilder().setDense(ByteString.copyFrom(bytes("04 0001 8000"))).build();
        List<FeedItem> items = FeedItem.fromPage(query, response, USER, Collections.nCopies(9, NOTE));

        for (int row = 0; row < items.size(); row++) {
            assertEquals(row == 8, items.get(row).viewerHas("like"));
            assertEquals(row == 7, items.get(row).viewerHas("reaction"));
        }
    }

    @Test
    void aPageWithoutAViewerHasNoEdges() {
        var query = FeedQuery.builder().count(LIKES).viewerEdge("like").includeDetails().build();
        var response = GetVerticesResponse.newBuilder().setDense(ByteString.copyFrom(bytes("04 05000000"))).build();
        FeedItem item = FeedItem.fromPage(query, response, null, List.of(NOTE)).getFirst();

        assertEquals(5, item.count(LIKES));
        assertEquals(Optional.empty(), item.viewerEdge("like"));
    }

    @Test
    void aResponseInThePlainFormAsksForAnUpgrade() {
        var e = assertThrows(LianaException.class, () -> decode(response(new byte[0])));
        assertTrue(e.toString().contains("upgrade the servers"), e.toString());
    }

    @Test
    void rejectsAPageOfAnotherSize() {
        for (byte[] page : List.of(NARROW, WIDE)) {
            for (int size = 1; size < page.length + 9; size++) {
                if (size != page.length) {
                    assertRejected(response(Arrays.copyOf(page, size)));
                }
            }
        }
    }

    @Test
    void rejectsColumnsThatDoNotMatchTheQuery() {
        assertRejected(response(NARROW).clearMetricWindows());

        var query = FeedQuery.builder().newestNeighbors(LIKES, 1).build();
        var response = GetVerticesResponse.newBuilder().setDense(ByteString.copyFrom(bytes("04")));
        assertThrows(LianaException.class, () -> FeedItem.fromPage(query, response.build(), USER, List.of(NOTE)));
        response.addNewestNeighborsBuilder(); // The column has no rows.
        assertThrows(LianaException.class, () -> FeedItem.fromPage(query, response.build(), USER, List.of(NOTE)));
    }

    private static void assertRejected(GetVerticesResponse.Builder response) {
        assertEquals(Code.INTERNAL, assertThrows(LianaException.class, () -> decode(response)).code());
    }

    @Test
    void aDamagedPageIsRejectedOrCanBeRead() {
        var random = new Random(1);
        int accepted = 0;
        int rounds = 40_000;
        for (int round = 0; round < rounds; round++) {
            byte[] page = (random.nextBoolean() ? NARROW : WIDE).clone();
            for (int changes = 1 + random.nextInt(3); changes > 0; changes--) {
                // Small numbers and those around zero are the most likely to pass a wrong check.
                int value = random.nextBoolean() ? random.nextInt(-2, 24) : random.nextInt(256);
                page[random.nextInt(page.length)] = (byte) value;
            }
            accepted += readAll(page) ? 1 : 0;
        }
        assertTrue(accepted > rounds / 10 && accepted < rounds * 9 / 10, accepted + " pages were accepted");
    }

    @Test
    void randomBytesAreRejected() {
        var random = new Random(2);
        for (int round = 0; round < 10_000; round++) {
            byte[] page = new byte[1 + random.nextInt(200)];
            random.nextBytes(page);
            page[0] = (byte) (random.nextBoolean() ? Integer.BYTES : Long.BYTES);
            assertRejected(response(page));
        }
    }

    /** Reports whether a page is accepted. After that, only decoding the details of an edge may still fail. */
    private static boolean readAll(byte[] page) {
        List<FeedItem> items;
        try {
            items = decode(response(page));
        } catch (LianaException e) {
            assertEquals(Code.INTERNAL, e.code());
            return false;
        }

        for (FeedItem item : items) {
            assertEquals(3, values(item).size());
            assertTrue(item.topLabels(LIKES).top().size() <= page.length / (2 * Integer.BYTES));
            for (String type : QUERY.viewerEdges) {
                try {
                    assertEquals(item.viewerHas(type), item.viewerEdge(type).isPresent());
                } catch (LianaException e) {
                    assertEquals(Code.INTERNAL, e.code());
                }
            }
        }
        return true;
    }
}
