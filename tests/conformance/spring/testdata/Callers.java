package com.example.likes;

import io.github.lianadb.client.*;
import java.util.Queue;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Supplier;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.scheduling.annotation.*;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.*;

/** Extends the example with callers that have no session. Each adds a like, and at once reports whether it sees it. */
@RestController
@RequestMapping("/callers")
@EnableAsync
class Callers {
    @Component
    static class Tasks {
        @Async("applicationTaskExecutor")
        public CompletableFuture<Boolean> run(Supplier<Boolean> task) {
            return CompletableFuture.completedFuture(task.get());
        }
    }

    private final AtomicLong lastId = new AtomicLong(1_000_000);
    private final Queue<Runnable> scheduled = new ConcurrentLinkedQueue<>();

    @Autowired
    private Liana liana;

    @Autowired
    private Tasks tasks;

    /** The container of a message listener has such threads too. */
    @GetMapping("/thread")
    boolean thread() {
        return CompletableFuture.supplyAsync(this::likeAndLookUp, task -> new Thread(task).start()).join();
    }

    @GetMapping("/scheduled")
    boolean scheduled() {
        return CompletableFuture.supplyAsync(this::likeAndLookUp, scheduled::add).join();
    }

    @GetMapping("/async-method")
    boolean asyncMethod() {
        return CompletableFuture.supplyAsync(() -> tasks.run(this::likeAndLookUp).join(), scheduled::add).join();
    }

    /** The write has the request's session, but the next stage runs on a thread that does not. */
    @GetMapping("/future")
    boolean future() {
        Edge like = newLike();
        AsyncLiana async = liana.async();
        return async.addEdge(like).thenComposeAsync(result -> async.hasEdge(like), scheduled::add).join();
    }

    @Scheduled(fixedDelay = 5)
    void runScheduled() {
        Runnable task = scheduled.poll();
        if (task != null) {
            task.run();
        }
    }

    private boolean likeAndLookUp() {
        Edge like = newLike();
        liana.addEdge(like);
        return liana.hasEdge(like);
    }

    private Edge newLike() {
        long id = lastId.incrementAndGet();
        return Edge.of(Vertex.of("user", id), "like", Vertex.of("note", id));
    }
}
