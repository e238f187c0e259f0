package io.github.lianadb.conformance;

import io.github.lianadb.client.FeedItem;
import io.github.lianadb.client.FeedQuery;
import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.ListKind;
import io.github.lianadb.client.Vertex;
import io.github.lianadb.shaded.io.grpc.Grpc;
import io.github.lianadb.shaded.io.grpc.InsecureChannelCredentials;
import io.github.lianadb.shaded.io.grpc.ManagedChannel;
import io.github.lianadb.shaded.liana.v1.Direction;
import io.github.lianadb.shaded.liana.v1.GetVerticesRequest;
import io.github.lianadb.shaded.liana.v1.GetVerticesResponse;
import io.github.lianadb.shaded.liana.v1.GraphGrpc;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.LongSupplier;
import java.util.function.Supplier;

/**
 * Reads feed pages in closed loops. The plain stub is the blocking one in both modes. It comes from the relocated
 * classes in the client's jar, so both sides of the comparison use the same version of gRPC.
 */
final class Bench {
    private static final ListKind LIKES = ListKind.in("like");
    private static final FeedQuery QUERY = FeedQuery.builder().count(LIKES).viewerEdge("like").metric("views").build();

    private final Request r;
    private final boolean async;
    private final LongAdder calls = new LongAdder();
    private final LongAdder checksum = new LongAdder(); // It keeps the compiler from omitting the reads of values.
    private long start;

    Bench(Request r, boolean async) {
        this.r = r;
        this.async = async;
    }

    /** Uses the plain stub if the client is null. */
    Map<String, ?> run(LianaClient client) {
        if (client != null) {
            return measure(async ? () -> loop(client, new CompletableFuture<>())
                    : () -> thread(() -> sum(client.getVertices(viewer(), notes(), QUERY))));
        }
        ManagedChannel channel = Grpc.newChannelBuilder(r.addrs.get(0), InsecureChannelCredentials.create()).build();
        try {
            var stub = GraphGrpc.newBlockingStub(channel);
            return measure(() -> thread(() -> sum(stub.getVertices(request()))));
        } finally {
            channel.shutdownNow();
        }
    }

    private Map<String, ?> measure(Supplier<CompletableFuture<Void>> caller) {
        start = System.nanoTime();
        var callers = new CompletableFuture<?>[r.callers];
        for (int i = 0; i < callers.length; i++) {
            callers[i] = caller.get();
        }
        CompletableFuture.allOf(callers).join();
        return Map.of("calls", calls.sum(), "millis", elapsedMillis());
    }

    private long elapsedMillis() {
        return (System.nanoTime() - start) / 1_000_000;
    }

    /** Counts a call, and reports whether to make another. */
    private boolean count(long sum) {
        calls.increment();
        checksum.add(sum);
        return elapsedMillis() < r.millis;
    }

    private CompletableFuture<Void> thread(LongSupplier call) {
        return CompletableFuture.runAsync(() -> {
            while (count(call.getAsLong())) {
                // The condition makes the call.
            }
        }, task -> new Thread(task).start());
    }

    private CompletableFuture<Void> loop(LianaClient client, CompletableFuture<Void> done) {
        client.async().getVertices(viewer(), notes(), QUERY).thenAccept(items -> {
            if (count(sum(items))) {
                loop(client, done);
            } else {
                done.complete(null);
            }
        }).exceptionally(e -> {
            done.completeExceptionally(e);
            return null;
        });
        return done;
    }

    private static long random(long max) {
        return 1 + ThreadLocalRandom.current().nextLong(max);
    }

    private Vertex viewer() {
        return Vertex.of("user", random(r.users));
    }

    private List<Vertex> notes() {
        var notes = new ArrayList<Vertex>(r.page);
        for (int i = 0; i < r.page; i++) {
            notes.add(Vertex.of("note", random(r.notes)));
        }
        return notes;
    }

    private static long sum(List<FeedItem> items) {
        long sum = 0;
        for (FeedItem item : items) {
            sum += item.count(LIKES) + item.metric("views") + (item.viewerHas("like") ? 1 : 0);
        }
        return sum;
    }

    private GetVerticesRequest request() {
        var request = GetVerticesRequest.newBuilder().addViewerEdges("like").addMetrics("views");
        request.getViewerBuilder().setType("user").setId(Long.toString(random(r.users)));
        request.addCountsBuilder().setType("like").setDirection(Direction.IN);
        var vertices = request.getVerticesBuilder().addTypes("note");
        for (int i = 0; i < r.page; i++) {
            vertices.addPackedIds(random(r.notes));
        }
        return request.build();
    }

    private long sum(GetVerticesResponse page) {
        long sum = 0;
        for (int i = 0; i < r.page; i++) {
            sum += page.getCounts(0).getValues(i) + page.getMetrics(0).getValues(i)
                    + (page.getViewerEdges(0).getExists(i) ? 1 : 0);
        }
        return sum;
    }
}
