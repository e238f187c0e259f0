package io.github.lianadb.conformance;

import io.github.lianadb.client.*;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.LongAdder;
import java.util.concurrent.locks.LockSupport;

/** Starts calls at a fixed rate, whether or not the earlier ones have ended. */
final class Load {
    private final Liana liana;
    private final boolean async;
    private final ExecutorService threads = Executors.newCachedThreadPool();

    Load(Liana liana, boolean async) {
        this.liana = liana;
        this.async = async;
    }

    Map<String, ?> run(int rate, long millis) {
        int total = Math.toIntExact(rate * millis / 1000);
        var failures = new LongAdder();
        var ended = new Semaphore(0);

        long start = System.nanoTime();
        for (int i = 0; i < total; i++) {
            LockSupport.parkNanos(start + i * 1_000_000_000L / rate - System.nanoTime());
            call(i).handle((result, error) -> {
                if (error != null) {
                    failures.increment();
                }
                ended.release();
                return null;
            });
        }

        ended.acquireUninterruptibly(total);
        threads.shutdown();
        return Map.of("calls", total - failures.sum(), "failures", failures.sum());
    }

    private CompletableFuture<?> call(int n) {
        Vertex note = Vertex.of("note", n);
        if (n % 10 == 9) {
            Edge like = Edge.of(Vertex.of("user", n), "like", note);
            return async ? liana.async().addEdge(like) : CompletableFuture.runAsync(() -> liana.addEdge(like), threads);
        }
        return async ? liana.async().countEdges(note.in("like"))
                : CompletableFuture.runAsync(() -> liana.countEdges(note.in("like")), threads);
    }
}
