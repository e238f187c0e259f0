package io.github.lianadb.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import io.github.lianadb.liana.v1.CallFrame;
import io.github.lianadb.liana.v1.CountersGrpc;
import io.github.lianadb.liana.v1.IncrByRequest;
import io.github.lianadb.liana.v1.IncrByResponse;
import io.github.lianadb.liana.v1.MultiplexerGrpc;
import io.grpc.Server;
import io.grpc.Status;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.StreamObserver;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests how a client spreads calls over streams. The server answers unary calls, and holds multiplexed ones. */
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class StreamsTest {
    private static final int FULL = 512;

    private final List<HeldStream> streams = new CopyOnWriteArrayList<>();
    private final List<CompletableFuture<IncrResult>> calls = new ArrayList<>();
    private final AtomicInteger received = new AtomicInteger(); // unary and multiplexed calls
    private Server server;
    private LianaClient client;

    private final class HeldStream implements StreamObserver<CallFrame> {
        final StreamObserver<CallFrame> out;
        final AtomicInteger held = new AtomicInteger();
        final CompletableFuture<Void> ended = new CompletableFuture<>();

        HeldStream(StreamObserver<CallFrame> out) {
            this.out = out;
            streams.add(this);
            var ready = ByteBuffer.allocate(14).put((byte) 3);
            out.onNext(CallFrame.newBuilder().setRecords(ByteString.copyFrom(ready.array())).build());
        }

        @Override
        public void onNext(CallFrame frame) {
            var records = ByteBuffer.wrap(frame.getRecords().toByteArray()).order(ByteOrder.LITTLE_ENDIAN);
            for (int at = 0; at < records.limit(); at += 14 + records.get(at + 9) + records.getInt(at + 10)) {
                held.incrementAndGet();
                received.incrementAndGet();
            }
        }

        @Override
        public void onError(Throwable t) {
            ended.complete(null);
        }

        @Override
        public void onCompleted() {
            ended.complete(null);
        }
    }

    @BeforeEach
    void start() throws IOException {
        var counters = new CountersGrpc.CountersImplBase() {
            @Override
            public void incrBy(IncrByRequest request, StreamObserver<IncrByResponse> out) {
                received.incrementAndGet();
                out.onNext(IncrByResponse.getDefaultInstance());
                out.onCompleted();
            }
        };
        var multiplexer = new MultiplexerGrpc.MultiplexerImplBase() {
            @Override
            public StreamObserver<CallFrame> multiplex(StreamObserver<CallFrame> out) {
                return new HeldStream(out);
            }
        };

        server = NettyServerBuilder.forAddress(new InetSocketAddress("127.0.0.1", 0))
                .addService(counters).addService(multiplexer).build().start();
        client = LianaClient.builder("127.0.0.1:" + server.getPort())
                .timeout(Duration.ofMinutes(2)).maxWaitingCalls(100_000).build();
    }

    @AfterEach
    void stop() {
        client.close();
        server.shutdownNow();
    }

    /** Starts a few calls, and waits until the server has received them. */
    private void startCalls() throws InterruptedException {
        int target = received.get() + 32;
        for (int i = 0; i < 32; i++) {
            calls.add(client.async().incrBy(Counter.of("key"), 1));
        }
        do {
            Thread.sleep(5);
        } while (received.get() < target);
    }

    private void fillStream(int index) throws InterruptedException {
        while (streams.size() <= index || streams.get(index).held.get() < FULL) {
            startCalls();
        }
    }

    private List<Integer> heldCalls() {
        return Protos.map(streams, stream -> stream.held.get());
    }

    @Test
    void opensUpToFourStreamsAndClosesThemAll() throws InterruptedException {
        fillStream(3);
        for (int i = 0; i < 3; i++) {
            Thread.sleep(200); // The client opens at most one stream in 250 ms.
            startCalls();
        }
        assertEquals(List.of(FULL, FULL, FULL, FULL), heldCalls());

        var held = calls.stream().filter(call -> !call.isDone()).toList();
        client.close();
        streams.forEach(stream -> stream.ended.join());
        assertThrows(CompletionException.class, CompletableFuture.allOf(held.toArray(CompletableFuture[]::new))::join);
        assertTrue(held.stream().filter(CompletableFuture::isCompletedExceptionally).count() >= 4 * FULL);
    }

    @Test
    void replacesABrokenStreamAndKeepsTheOthers() throws InterruptedException {
        fillStream(3);
        streams.get(0).out.onError(Status.INTERNAL.asException());

        fillStream(4);
        assertEquals(List.of(FULL, FULL, FULL, FULL, FULL), heldCalls());
        assertTrue(streams.stream().skip(1).noneMatch(stream -> stream.ended.isDone()));
        assertTrue(calls.stream().noneMatch(CompletableFuture::isCompletedExceptionally));
    }
}
