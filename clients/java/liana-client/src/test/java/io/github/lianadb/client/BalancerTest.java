package io.github.lianadb.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.lianadb.client.Balancer.Member;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class BalancerTest {
    private final List<Member> nodes = Stream.generate(Member::new).limit(3).toList();
    private final Balancer<Member> balancer = new Balancer<>(nodes);
    private long now = System.nanoTime();

    private Member read() {
        return balancer.pick(null, true, node -> true, null, now);
    }

    private long nodesInUse() {
        return Stream.generate(this::read).limit(200).distinct().count();
    }

    @Test
    void readsShareTurnsAndEvenOutTheLoadOfWrites() {
        int leaderReads = 0;
        int changes = 0;
        Member last = null;
        for (int i = 0; i < 32_000; i++) {
            if (i % 20 == 0) {
                balancer.countWrite(nodes.get(0));
            }
            Member node = read();
            leaderReads += node == nodes.get(0) ? 1 : 0;
            changes += node == last ? 0 : 1;
            last = node;
        }
        assertEquals(23, Math.round(leaderReads / 320.0));
        assertTrue(changes <= 1000);
    }

    @Test
    void avoidsAMinorityOfSlowNodesForAWhile() {
        balancer.avoid(read(), now);
        assertEquals(2, nodesInUse());
        now += 1_000_000_000;
        assertEquals(3, nodesInUse());
        balancer.avoid(nodes.get(0), now);
        balancer.avoid(nodes.get(1), now);
        assertEquals(3, nodesInUse());
    }

    @Test
    void aRetryPrefersAnotherNode() {
        Member failed = read();
        assertNotSame(failed, balancer.pick(null, true, node -> true, failed, now));
        assertSame(failed, balancer.pick(null, true, node -> node == failed, failed, now));
    }
}
