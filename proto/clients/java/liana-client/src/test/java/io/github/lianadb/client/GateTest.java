package io.github.lianadb.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.liana.v1.CountersGrpc;
import io.github.lianadb.liana.v1.IncrByRequest;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Each script runs in one task of the I/O thread, so the gate sees no ticks other than those of the script. */
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class GateTest {
    private final List<Call<?, ?>> calls = new ArrayList<>();
    private Scope scope;

    /** Returns the indexes of the calls that the gate has ended. A limit of 0 selects the defaults. */
    private Set<Integer> shedBy(int limit, Runnable script) throws IOException {
        try (var silent = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            var builder = LianaClient.builder("127.0.0.1:" + silent.getLocalPort());
            builder.maxWaitingCalls = limit;
            try (var client = builder.build()) {
                scope = client.scope;
                scope.cluster().loop.submit(() -> {
                    advance(1, true);
                    script.run();
                    calls.forEach(call -> call.abort(LianaException.of(Code.CANCELLED, "the test has ended")));
                }).syncUninterruptibly();
                return IntStream.range(0, calls.size()).filter(this::wasShed).boxed().collect(Collectors.toSet());
            }
        }
    }

    private boolean wasShed(int i) {
        Call<?, ?> call = calls.get(i);
        Throwable error = call.holdsThread ? assertThrows(LianaException.class, call::await)
                : call.handle((result, e) -> e).join();
        return error instanceof LianaException.Unavailable e && e.reason().equals("TOO_MANY_WAITING_CALLS");
    }

    private void start(int count, boolean blocking) {
        for (int i = 0; i < count; i++) {
            var call = new Call<>(scope, Rpc.of(CountersGrpc.getIncrByMethod()), IncrByRequest.getDefaultInstance(),
                    Function.identity(), blocking);
            calls.add(call);
            call.start();
        }
    }

    private void advance(int ticks, boolean responding) {
        for (int i = 0; i < ticks; i++) {
            scope.cluster().gate.tick(responding);
        }
    }

    private static Set<Integer> range(int from, int to) {
        return IntStream.range(from, to).boxed().collect(Collectors.toSet());
    }

    @Test
    void silenceShedsTheNewestThreadsAndRejectsNewOnes() throws IOException {
        assertEquals(range(128, 151), shedBy(0, () -> {
            start(150, true);
            advance(3, false);
            start(1, true);
        }));
    }

    @Test
    void aShortSilenceShedsNothing() throws IOException {
        assertEquals(Set.of(), shedBy(0, () -> {
            start(150, true);
            advance(2, false);
            start(1, true);
            advance(10, true);
        }));
    }

    @Test
    void aLongSilenceLeavesOneThread() throws IOException {
        assertEquals(range(1, 5), shedBy(0, () -> {
            start(5, true);
            advance(40, false);
        }));
    }

    @Test
    void aConfiguredLimitHoldsDuringALongSilence() throws IOException {
        assertEquals(range(3, 5), shedBy(3, () -> {
            start(5, true);
            advance(40, false);
        }));
    }

    @Test
    void asynchronousCallsAreNotShed() throws IOException {
        assertEquals(Set.of(), shedBy(0, () -> {
            start(150, false);
            advance(40, false);
            start(1, false);
        }));
    }

    @Test
    void fastAnswersDoNotHideTheCallsToADeadShard() throws IOException {
        assertEquals(range(2, 4), shedBy(2, () -> {
            start(4, true);
            for (int i = 0; i < 16; i++) {
                start(1, true);
                scope.cluster().gate.open(calls.get(calls.size() - 1));
                calls.get(calls.size() - 1).abort(LianaException.of(Code.CANCELLED, "the call has its answer"));
                advance(1, true);
            }
        }));
    }

    @Test
    void slowCallsThatMakeProgressAreNotShed() throws IOException {
        assertEquals(Set.of(), shedBy(2, () -> {
            start(10, true);
            for (int i = 0; i < 5; i++) {
                advance(15, true);
                scope.cluster().gate.open(calls.get(i));
            }
        }));
    }
}
