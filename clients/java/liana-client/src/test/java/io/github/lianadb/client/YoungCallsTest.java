package io.github.lianadb.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.liana.v1.BatchGetCountersRequest;
import io.github.lianadb.liana.v1.CountersGrpc;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import org.jspecify.annotations.NullMarked;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Checks that calls end although they start without timers. The server never responds. */
@NullMarked
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class YoungCallsTest {
    private final ServerSocket silent;
    private final LianaClient client;

    YoungCallsTest() throws IOException {
        silent = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
        client = LianaClient.builder("127.0.0.1:" + silent.getLocalPort()).timeout(Duration.ofMinutes(5)).build();
    }

    @AfterEach
    void stop() throws IOException {
        client.close();
        silent.close();
    }

    @Test
    void callsTimeOutWhetherTheirDeadlineIsBeforeOrAfterTheSweeps() {
        // Each call after the first one can find the shared timer running or stopped.
        for (int millis : new int[] {1, 10, 19, 21, 60, 30}) {
            Liana brief = client.withTimeout(Duration.ofMillis(millis));
            var e = assertThrows(LianaException.class, () -> brief.getCounter(Counter.of("key")));
            assertTrue(e.toString().contains("timed out after " + millis + " ms"), e.toString());
        }
    }

    @Test
    void closeEndsACallThatNoSweepHasSeen() throws InterruptedException {
        Rpc rpc = Rpc.of(CountersGrpc.getBatchGetMethod());
        var request = new Request(rpc, BatchGetCountersRequest.getDefaultInstance());
        var call = new Call<>(client.scope, request, Function.identity(), true);

        // The I/O thread is held until the tasks that start the call and close the client are both in its queue.
        var release = new CompletableFuture<Void>();
        client.scope.cluster().execute(release::join);
        client.scope.cluster().submit(call);
        Thread closer = Thread.ofPlatform().start(client::close);
        while (closer.getState() != Thread.State.WAITING) {
            Thread.sleep(1);
        }
        release.complete(null);

        assertEquals(Code.CANCELLED, assertThrows(LianaException.class, call::await).code());
        closer.join();
    }
}
