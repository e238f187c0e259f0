package io.github.lianadb.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import com.google.protobuf.Message;
import io.github.lianadb.client.Balancer.Member;
import io.github.lianadb.liana.v1.Announcement;
import io.github.lianadb.liana.v1.GetVerticesRequest;
import io.github.lianadb.liana.v1.ListEdgesRequest;
import io.github.lianadb.liana.v1.Vertex;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** The nodes are named by the letters a to f, and each shard is a quarter of all slots. */
class RoutingTest {
    private static final int QUARTER = 1024;
    private static final long SEED = 7;

    private final List<Member> nodes = Stream.generate(Member::new).limit(6).toList();
    private final Balancer<Member> balancer = new Balancer<>(nodes);
    private final long now = System.nanoTime();

    static String userIn(int shard) {
        return Stream.iterate(0, i -> i + 1).map(String::valueOf)
                .filter(id -> new SlotHash(SEED, false).slot(id) / QUARTER == shard).findFirst().orElseThrow();
    }

    static Announcement announcementOf(int... shards) {
        var announcement = Announcement.newBuilder();
        announcement.addVertexTypesBuilder().setName("user").setSeed(SEED);
        for (int shard : shards) {
            announcement.addSlotsBuilder().setFirst(shard * QUARTER).setLast((shard + 1) * QUARTER - 1);
        }
        return announcement.build();
    }

    private static Message page(int shard) {
        var viewer = Vertex.newBuilder().setType("user").setId(userIn(shard));
        return GetVerticesRequest.newBuilder().setViewer(viewer).build();
    }

    private static Message list(String type, String id) {
        return ListEdgesRequest.newBuilder().setVertex(Vertex.newBuilder().setType(type).setId(id)).build();
    }

    private Member node(int letter) {
        return nodes.get(letter - 'a');
    }

    private String nameOf(Member node) {
        return Character.toString('a' + nodes.indexOf(node));
    }

    private Predicate<Member> allBut(String letters) {
        return node -> !letters.contains(nameOf(node));
    }

    private void announce(String letters, int... shards) {
        letters.chars().forEach(letter -> balancer.setAnnouncement(node(letter), announcementOf(shards)));
    }

    private void divide() {
        announce("abc", 0);
        announce("def", 1);
    }

    private String nodesInUse(Message request, Predicate<Member> usable, Member failed) {
        var owner = Balancer.listOwner(request);
        return Stream.generate(() -> nameOf(balancer.pick(owner, true, usable, failed, now))).limit(640)
                .distinct().sorted().collect(Collectors.joining());
    }

    private String nodesInUse(Message request) {
        return nodesInUse(request, node -> true, null);
    }

    @Test
    void slotsMatchTheVectors() throws IOException {
        List<String> lines = Files.readAllLines(Path.of("../../testdata/slots.tsv")).stream()
                .filter(line -> !line.startsWith("#")).toList();
        assertFalse(lines.isEmpty());
        for (String line : lines) {
            String[] row = line.split("\t");
            var hash = new SlotHash(Long.parseUnsignedLong(row[2]), row[1].equals("string"));
            assertEquals(Integer.parseInt(row[4]), hash.slot(row[3]), line);
        }
    }

    @Test
    void readsGoToReplicas() {
        divide();
        assertEquals("abc", nodesInUse(page(0)));
        assertEquals("def", nodesInUse(list("user", userIn(1))));
        assertEquals("abcdef", nodesInUse(page(2)));
        assertEquals("abcdef", nodesInUse(list("note", userIn(0))));
        assertEquals("abcdef", nodesInUse(list("user", "invalid")));
        assertEquals("abcdef", nodesInUse(GetVerticesRequest.getDefaultInstance()));
    }

    @Test
    void hedgesRetriesAndAvoidanceStayWithinReplicas() {
        divide();
        assertEquals("bc", nodesInUse(page(0), node -> true, node('a')));
        assertEquals("bc", nodesInUse(page(0), allBut("a"), null));

        Member slow = balancer.pick(Balancer.listOwner(page(0)), true, node -> true, null, now);
        balancer.avoid(slow, now);
        assertEquals("abc".replace(nameOf(slow), ""), nodesInUse(page(0)));

        "abc".chars().forEach(letter -> balancer.avoid(node(letter), now));
        assertEquals("abc", nodesInUse(page(0)));
        assertEquals("bc", nodesInUse(page(0), allBut("a"), null));
    }

    @Test
    void readsLeaveReplicasThatCannotAnswer() {
        divide();
        assertEquals("a", nodesInUse(page(0), allBut("bc"), null));
        assertEquals("def", nodesInUse(page(0), allBut("bc"), node('a')));
        assertEquals("def", nodesInUse(page(0), allBut("abc"), null));
    }

    @Test
    void readsFollowAnnouncements() {
        announce("a", 0);
        announce("bcef", 1);
        assertEquals("ad", nodesInUse(page(0)), "d has not announced");
        announce("d");
        assertEquals("a", nodesInUse(page(0)));
        announce("a", 1);
        announce("bd", 0, 1);
        assertEquals("bd", nodesInUse(page(0)));
    }

    @Test
    void fullCopiesNeedNoSlots() {
        var everything = announcementOf().toBuilder();
        everything.addSlotsBuilder().setLast(SlotHash.LAST_SLOT);
        for (Member node : nodes) {
            balancer.setAnnouncement(node, everything.build());
            assertFalse(balancer.routesReads());
        }
    }
}
