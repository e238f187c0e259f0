package io.github.lianadb.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.UnknownFieldSet;
import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.liana.v1.CallFrame;
import io.github.lianadb.liana.v1.CountersGrpc;
import io.github.lianadb.liana.v1.IncrByRequest;
import io.github.lianadb.liana.v1.IncrByResponse;
import io.github.lianadb.liana.v1.MultiplexerGrpc;
import io.github.lianadb.liana.v1.WriterCall;
import io.grpc.Context;
import io.grpc.Server;
import io.grpc.Status;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.StreamObserver;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.data.SpanData;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests the reactions to a server that follows a script, because a real one cannot be made to do these things. */
@Timeout(value = 60, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class TransportTest {
    private static final Counter COUNTER = Counter.of("key");
    /** The server holds a unary increment with this delta. */
    private static final long HOLD = 99;

    private final CompletableFuture<Runnable> held = new CompletableFuture<>();
    private final CountDownLatch canceled = new CountDownLatch(1);
    private final CompletableFuture<WriterCall> multiplexed = new CompletableFuture<>();
    private final List<WriterCall> unary = new CopyOnWriteArrayList<>();
    private volatile Consumer<StreamObserver<CallFrame>> onCall;
    private volatile int callId;
    private volatile String traceparent;
    private Server server;
    private LianaClient client;

    @BeforeEach
    void start() throws IOException {
        var counters = new CountersGrpc.CountersImplBase() {
            @Override
            public void incrBy(IncrByRequest request, StreamObserver<IncrByResponse> out) {
                unary.add(request.getWriter().toBuilder().clearAgeMillis().build());
                Runnable respond = () -> {
                    out.onNext(IncrByResponse.newBuilder().setValue(1).build());
                    out.onCompleted();
                };
                if (request.getIncrement().getDelta() == HOLD) {
                    Context.current().addListener(context -> canceled.countDown(), Runnable::run);
                    held.complete(respond);
                } else {
                    respond.run();
                }
            }
        };
        server = NettyServerBuilder.forAddress(new InetSocketAddress("127.0.0.1", 0))
                .addService(counters).addService(new ScriptedMultiplexer()).build().start();
        client = builder().build();
    }

    @AfterEach
    void stop() {
        client.close();
        server.shutdownNow();
    }

    private LianaClient.Builder builder() {
        return LianaClient.builder("127.0.0.1:" + server.getPort());
    }

    private static CallFrame record(int kind, int id) {
        var header = ByteBuffer.allocate(14).order(ByteOrder.LITTLE_ENDIAN).put((byte) kind).putInt(id);
        return CallFrame.newBuilder().setRecords(ByteString.copyFrom(header.array())).build();
    }

    /** Passes the first call to onCall. Without that, and for later streams, it never becomes ready. */
    private final class ScriptedMultiplexer extends MultiplexerGrpc.MultiplexerImplBase {
        @Override
        public StreamObserver<CallFrame> multiplex(StreamObserver<CallFrame> out) {
            if (onCall != null && !multiplexed.isDone()) {
                out.onNext(record(3, 0));
            }
            return new StreamObserver<>() {
                @Override
                public void onNext(CallFrame frame) {
                    ByteString record = frame.getRecords();
                    if (record.byteAt(0) == 8) {
                        int end = 14 + record.byteAt(10);
                        traceparent = record.substring(14, end).toStringUtf8();
                        record = record.substring(end);
                    }
                    callId = record.asReadOnlyByteBuffer().order(ByteOrder.LITTLE_ENDIAN).getInt(1);
                    try {
                        var request = IncrByRequest.parseFrom(record.substring(14 + record.byteAt(9)));
                        multiplexed.complete(request.getWriter().toBuilder().clearAgeMillis().build());
                    } catch (InvalidProtocolBufferException e) {
                        multiplexed.completeExceptionally(e);
                    }
                    onCall.accept(out);
                }

                @Override
                public void onError(Throwable t) {}

                @Override
                public void onCompleted() {}
            };
        }
    }

    /** Checks that the first multiplexed call is sent again exactly once, as a unary call of the same writer. */
    private void assertResentAfter(Consumer<StreamObserver<CallFrame>> script) {
        onCall = script;
        while (!multiplexed.isDone()) {
            assertEquals(1, client.incrBy(COUNTER, 1).value());
        }
        assertEquals(1, unary.stream().filter(multiplexed.join()::equals).count());
    }

    @Test
    void resendsADeclinedCall() {
        assertResentAfter(out -> out.onNext(record(6, callId)));
    }

    @Test
    void resendsACallAfterTheEndRecord() {
        assertResentAfter(out -> out.onNext(record(7, 0)));
    }

    @Test
    void retriesACallWhoseStreamBroke() {
        assertResentAfter(out -> out.onError(Status.PERMISSION_DENIED.asException()));
    }

    @Test
    void retriesACallAfterAMalformedFrame() {
        assertResentAfter(out -> out.onNext(CallFrame.newBuilder().setRecords(ByteString.copyFromUtf8("x")).build()));
    }

    /** Makes calls until one is multiplexed, and returns its result. The server responds with the given payload. */
    private long valueAfterResponse(ByteString payload) {
        onCall = out -> {
            var header = ByteBuffer.allocate(14).order(ByteOrder.LITTLE_ENDIAN);
            header.put((byte) 4).putInt(callId).putInt(10, payload.size());
            out.onNext(CallFrame.newBuilder().setRecords(ByteString.copyFrom(header.array()).concat(payload)).build());
        };

        long value = 0;
        while (!multiplexed.isDone()) {
            value = client.incrBy(COUNTER, 1).value();
        }
        return value;
    }

    /** Returns a response that takes several HTTP/2 frames. */
    private static ByteString largeResponse(long value) {
        var padding = UnknownFieldSet.Field.newBuilder().addLengthDelimited(ByteString.copyFrom(new byte[64 << 10]));
        var unknown = UnknownFieldSet.newBuilder().addField(1000, padding.build());
        return IncrByResponse.newBuilder().setValue(value).setUnknownFields(unknown.build()).build().toByteString();
    }

    @Test
    void aLargeResponseReachesItsCaller() {
        assertEquals(7, valueAfterResponse(largeResponse(7)));
    }

    @Test
    void aLargeMalformedResponseFailsItsCall() {
        ByteString truncated = largeResponse(7).substring(0, 48 << 10);
        var e = assertThrows(LianaException.class, () -> valueAfterResponse(truncated));
        assertTrue(e.getMessage().contains("cannot decode the response"), e.getMessage());
    }

    @Test
    void aWriteWhoseResultOnlyTheCallerFindsMalformedHasAnUnknownOutcome() {
        // The I/O thread skips the quota, whose content is a truncated number.
        ByteString response = ByteString.fromHex("2a0108");
        var e = assertThrows(LianaException.OutcomeUnknown.class, () -> valueAfterResponse(response));
        assertTrue(e.getMessage().contains("cannot decode the response"), e.getMessage());
    }

    @Test
    void anInterruptedWriteHasAnUnknownOutcome() throws InterruptedException {
        held.thenRun(Thread.currentThread()::interrupt);
        assertThrows(LianaException.OutcomeUnknown.class, () -> client.incrBy(COUNTER, HOLD));
        assertTrue(Thread.interrupted());
        canceled.await();
    }

    @Test
    void cancelingAFutureCancelsItsCall() throws InterruptedException {
        var call = client.async().incrBy(COUNTER, HOLD);
        held.join();
        call.cancel(false);
        canceled.await();
    }

    @Test
    void closeFailsCallsInFlightAndLaterCalls() {
        var call = client.async().incrBy(COUNTER, HOLD);
        held.join();
        client.close();
        Throwable cause = assertThrows(CompletionException.class, call::join).getCause();
        assertInstanceOf(LianaException.OutcomeUnknown.class, cause);
        assertEquals(Code.CANCELLED, assertThrows(LianaException.class, () -> client.incrBy(COUNTER, 1)).code());
        assertThrows(CompletionException.class, client.async().incrBy(COUNTER, 1)::join);
    }

    @Test
    void callbacksMayBlock() {
        var calls = Stream.generate(() -> client.async().incrBy(COUNTER, 1)
                .thenApply(r -> client.incrBy(COUNTER, 1)).thenApply(r -> client.async().incrBy(COUNTER, 1).join()));
        calls.limit(32).toList().forEach(call -> assertEquals(1, call.join().value()));
    }

    @Test
    void aBlockingCallOnTheIoThreadFails() {
        try (var direct = builder().callbackExecutor(Runnable::run).build()) {
            var call = direct.async().incrBy(COUNTER, HOLD).thenApply(r -> direct.incrBy(COUNTER, 1));
            held.join().run();
            Throwable cause = assertThrows(CompletionException.class, call::join).getCause();
            assertInstanceOf(IllegalStateException.class, cause);
        }
    }

    @Test
    void anObserverThatThrowsDoesNotFailTheCall() {
        var broken = new CallObserver.ObservedCall() {
            @Override
            public String traceparent() {
                throw new ArithmeticException();
            }

            @Override
            public void end(Throwable error) {
                throw new ArithmeticException();
            }
        };
        try (var traced = builder().observer(method -> broken).build()) {
            assertEquals(1, traced.incrBy(COUNTER, 1).value());
        }
    }

    @Test
    void aMultiplexedCallCarriesItsOpenTelemetrySpan() {
        onCall = out -> out.onError(Status.UNAVAILABLE.asException()); // The retry must not start another span.
        var exporter = InMemorySpanExporter.create();
        var provider = SdkTracerProvider.builder().addSpanProcessor(SimpleSpanProcessor.create(exporter)).build();
        Tracer tracer = provider.get("test");
        Span handler = tracer.spanBuilder("handler").startSpan();
        var scope = handler.makeCurrent();
        try (provider; scope; var traced = builder().observer(method -> TracedCall.start(tracer, method)).build()) {
            while (!multiplexed.isDone()) {
                exporter.reset();
                traced.async().incrBy(COUNTER, 1).join();
            }
            assertThrows(LianaException.class, () -> traced.getCounter(COUNTER));
            List<SpanData> spans = exporter.getFinishedSpanItems();
            assertEquals(List.of(StatusCode.UNSET, StatusCode.ERROR),
                    Protos.map(spans, span -> span.getStatus().getStatusCode()));
            SpanData write = spans.get(0);
            assertEquals("liana.v1.Counters/IncrBy", write.getName());
            assertEquals(handler.getSpanContext(), write.getParentSpanContext());
            // The flags say that the trace is sampled and that its ID is random.
            assertEquals("00-" + write.getTraceId() + "-" + write.getSpanId() + "-03", traceparent);
        }
    }

    @Test
    void aNewClientAcceptsABurstAboveTheWaitingLimit() {
        try (var limited = builder().maxWaitingCalls(1).build()) {
            var calls = Stream.generate(() -> limited.async().incrBy(COUNTER, 1)).limit(5).toList();
            calls.forEach(call -> assertEquals(1, call.join().value()));
        }
    }

    @Test
    void anEmptyBatchReturnsNothingWithoutACall() {
        ListKind likes = ListKind.in("like");
        var intersect = IntersectQuery.of(Vertex.of("user", 1).out("follow"), likes, List.of());
        var feed = FeedQuery.builder().count(likes).build();
        List<List<?>> results = List.of(
                client.mutateEdges(List.of()), client.batchIncrBy(List.of()), client.hasEdges(List.of()),
                client.getEdges(List.of()), client.getCounters(List.of()), client.intersectMany(intersect),
                client.batchCountEdges(List.of(), List.of(likes)), client.getVertices(null, List.of(), feed),
                client.async().hasEdges(List.of()).join());
        results.forEach(result -> assertEquals(List.of(), result));
    }

    @Test
    void rejectsTextThatCannotBeEncoded() {
        String emoji = Character.toString(0x1f525);
        assertEquals(emoji, Vertex.of("tag", emoji).toProto().getIdBytes().toStringUtf8());
        assertThrows(LianaException.Invalid.class, () -> Vertex.of("tag", emoji.substring(0, 1)));
        assertThrows(LianaException.Invalid.class, () -> Counter.of(emoji.substring(1) + "a"));
    }

    @Test
    void followsChangesOfADnsName() throws IOException {
        Path hosts = Files.writeString(Path.of(System.getProperty("jdk.net.hosts.file")), "127.0.0.2 liana.test\n");
        try (var named = LianaClient.builder("liana.test:" + server.getPort()).build()) {
            // A write that was never sent is a plain failure, and the error names the node.
            Liana brief = named.withTimeout(Duration.ofMillis(50));
            while (!assertThrows(LianaException.Unavailable.class, () -> brief.incrBy(COUNTER, 1))
                    .getMessage().contains("127.0.0.2")) {
                assertTrue(unary.isEmpty());
            }
            Files.writeString(hosts, "127.0.0.1 liana.test\n");
            assertEquals(1, named.incrBy(COUNTER, 1).value());
            assertEquals(List.of(new NodeHealth("127.0.0.1:" + server.getPort(), NodeHealth.State.SERVING, "")),
                    named.health(Duration.ofSeconds(30)));
        }
    }

    @Test
    void rejectsUnsafeSettingsWithoutRevealingSecrets() {
        List<Runnable> invalid = List.of(
                () -> LianaClient.builder().build(),
                () -> LianaClient.builder("https://user:secret@example.com:7400").build(),
                () -> LianaClient.builder("example.com:7400").apiKey("secret").build(),
                () -> builder().apiKey("secret\n"),
                () -> builder().timeout(Duration.ofMinutes(6)));
        for (Runnable configure : invalid) {
            assertFalse(assertThrows(IllegalArgumentException.class, configure::run).getMessage().contains("secret"));
        }
    }
}
