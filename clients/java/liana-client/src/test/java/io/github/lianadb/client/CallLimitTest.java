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

/** Each script runs in one task of the I/O thread, so the limit sees no ticks other than those of the script. */
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class CallLimitTest {
    private final List<Call<?, ?>> calls = new ArrayList<>();
    private Scope scope;

    /** Returns the indexes of the calls that the limit has rejected. A limit of 0 selects the defaults. */
    private Set<Integer> rejectedBy(int limit, Runnable script) throws IOException {
        try (var silent = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            var builder = LianaClient.builder("127.0.0.1:" + silent.getLocalPort());
            builder.maxWaitingCalls = limit;
            try (var client = builder.build()) {
                scope = client.scope;
                scope.cluster().loop.submit(() -> {
                    script.run();
                    calls.forEach(call -> call.abort(LianaException.of(Code.CANCELLED, "the test has ended")));
                }).syncUninterruptibly();
                return IntStream.range(0, calls.size()).filter(this::wasRejected).boxed().collect(Collectors.toSet());
            }
        }
    }

    private boolean wasRejected(int i) {
        Call<?, ?> call = calls.get(i);
        Throwable error = call.holdsThread ? assertThrows(LianaException.class, call::await)
                : call.handle((result, e) -> e).join();
        return error instanceof LianaException.Unavailable e && e.reason().equals("TOO_MANY_WAITING_CALLS");
    }

    private void start(int count, boolean blocking) {
        for (int i = 0; i < count; i++) {
            var request = new Request(Rpc.of(CountersGrpc.getIncrByMethod()), IncrByRequest.getDefaultInstance());
            var call = new Call<>(scope, request, Function.identity(), blocking);
            calls.add(call);
            call.start();
        }
    }

    private void advance(int ticks) {
        for (int i = 0; i < ticks; i++) {
            scope.cluster().limit.tick();
        }
    }

    @Test
    void aStallRejectsTheQueuedThreadsAndNewOnes() throws IOException {
        assertEquals(Set.of(128, 129, 130), rejectedBy(0, () -> {
            start(130, true);
            advance(Cluster.TICKS_PER_SECOND);
            start(1, true);
            start(1, false);
        }));
    }

    @Test
    void answersKeepTheQueuedThreadsWaiting() throws IOException {
        assertEquals(Set.of(), rejectedBy(2, () -> {
            start(4, true);
            advance(Cluster.TICKS_PER_SECOND - 1);
            scope.cluster().limit.answered();
            advance(Cluster.TICKS_PER_SECOND - 1);
        }));
    }

    @Test
    void theOldestQueuedThreadTakesAFreePlace() throws IOException {
        assertEquals(Set.of(3), rejectedBy(2, () -> {
            start(4, true);
            calls.get(0).abort(LianaException.of(Code.CANCELLED, "the call was canceled"));
            advance(Cluster.TICKS_PER_SECOND);
        }));
    }

    @Test
    void asynchronousCallsExceedTheLimitUntilAStall() throws IOException {
        assertEquals(Set.of(4), rejectedBy(2, () -> {
            start(4, false);
            advance(Cluster.TICKS_PER_SECOND);
            start(1, false);
        }));
    }
}
