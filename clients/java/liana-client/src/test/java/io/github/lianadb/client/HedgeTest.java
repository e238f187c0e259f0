package io.github.lianadb.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import io.github.lianadb.liana.v1.BatchGetCountersRequest;
import io.github.lianadb.liana.v1.BatchGetCountersResponse;
import io.github.lianadb.liana.v1.CountersGrpc;
import io.grpc.Context;
import io.grpc.Server;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class HedgeTest {
    /** A read that a server holds until the test answers it. */
    private record Held(int node, StreamObserver<BatchGetCountersResponse> out, CountDownLatch ended) {
        void respond(long value) {
            var response = BatchGetCountersResponse.newBuilder();
            response.addCountersBuilder().setValue(value);
            out.onNext(response.build());
            out.onCompleted();
        }
    }

    private final BlockingQueue<Held> reads = new LinkedBlockingQueue<>();
    private final List<Server> servers = new ArrayList<>();

    private String serve(int node) throws IOException {
        var counters = new CountersGrpc.CountersImplBase() {
            @Override
            public void batchGet(BatchGetCountersRequest request, StreamObserver<BatchGetCountersResponse> out) {
                var ended = new CountDownLatch(1);
                Context.current().addListener(context -> ended.countDown(), Runnable::run);
                reads.add(new Held(node, out, ended));
            }
        };
        Server server = NettyServerBuilder.forAddress(new InetSocketAddress("127.0.0.1", 0))
                .addService(counters).build().start();
        servers.add(server);
        return "127.0.0.1:" + server.getPort();
    }

    @AfterEach
    void stop() {
        servers.forEach(Server::shutdownNow);
    }

    @Test
    void eitherRequestCanAnswerAndTheOtherIsCanceled() throws Exception {
        try (var client = LianaClient.builder(serve(0), serve(1)).build()) {
            client.health(Duration.ofSeconds(30));
            for (int winner = 0; winner < 2; winner++) {
                var call = client.async().getCounter(Counter.of("key"));
                List<Held> held = List.of(reads.take(), reads.take());
                assertNotEquals(held.get(0).node(), held.get(1).node());
                held.get(winner).respond(7);
                assertEquals(7, call.join());
                held.get(1 - winner).ended().await();
            }
        }
    }

    @Test
    void theDelayFollowsTheLatencyAndReadsEarnHedges() {
        var policy = new HedgePolicy();
        Rpc rpc = Rpc.of(CountersGrpc.getGetMethod());
        assertEquals(64, Stream.generate(policy::spend).limit(100).filter(allowed -> allowed).count());
        for (int i = 0; i < 400; i++) {
            policy.observe(rpc, 100_000_000);
        }
        assertEquals(300, Math.round(policy.delayNanos(rpc) / 1e6));
        assertEquals(20, Stream.generate(policy::spend).limit(100).filter(allowed -> allowed).count());
    }
}
