package io.github.lianadb.spring;

import io.github.lianadb.client.Counter;
import io.github.lianadb.client.Liana;
import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.Session;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.io.IOException;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Profile;
import org.springframework.core.task.TaskDecorator;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.context.request.NativeWebRequest;
import org.springframework.web.context.request.ServletRequestAttributes;

/** An application with all of Spring Boot's automatic configuration. It names no servlet type, because those differ. */
@RestController
@EnableAsync
@EnableAutoConfiguration
@Import(TestApplication.Visits.class)
class TestApplication {
    static final Counter COUNTER = Counter.of("visits");
    static final AtomicInteger DECORATED_TASKS = new AtomicInteger();

    private final Liana liana;
    private final Visits visits;

    TestApplication(Liana liana, Visits visits) {
        this.liana = liana;
        this.visits = visits;
    }

    static class Visits {
        private final Liana liana;

        Visits(Liana liana) {
            this.liana = liana;
        }

        /** Returns the name of the thread that wrote. */
        @Async
        public CompletableFuture<String> add() {
            liana.incrBy(COUNTER, 1);
            return CompletableFuture.completedFuture(Thread.currentThread().getName());
        }

        @Async
        public CompletableFuture<String> addAndFail() {
            liana.incrBy(COUNTER, 1);
            throw new IllegalStateException("the task failed");
        }
    }

    /** Replaces Spring Boot's executor with one that has no support for a decorator. */
    @Bean(destroyMethod = "shutdown")
    @Profile("own-executor")
    static ExecutorService taskExecutor() {
        return Executors.newSingleThreadExecutor(task -> new Thread(task, "own"));
    }

    @Bean
    static TaskDecorator countingDecorator() {
        return task -> {
            DECORATED_TASKS.incrementAndGet();
            return task;
        };
    }

    /** Makes the meter registry depend on the client. */
    @Bean
    static MeterBinder visitsGauge(LianaClient client) {
        return registry -> registry.gauge("visits", client, c -> c.getCounter(COUNTER));
    }

    @GetMapping("/write/{ending}")
    void write(@PathVariable String ending, NativeWebRequest request) throws IOException {
        var response = ((ServletRequestAttributes) request).getResponse();
        liana.incrBy(COUNTER, 1);
        liana.incrBy(COUNTER, 1);
        switch (ending) {
            case "stream" -> response.getOutputStream().write(new byte[100_000]);
            case "writer" -> response.getWriter().write("x".repeat(100_000));
            case "flush" -> response.flushBuffer();
            case "redirect" -> response.sendRedirect("/read");
            case "error" -> response.sendError(409);
            case "message" -> response.sendError(409, "conflict");
            case "reset" -> {
                response.getWriter();
                response.reset();
            }
            case "exception" -> throw new IllegalStateException("the handler failed");
            default -> response.setStatus(204);
        }
    }

    @GetMapping("/write/async")
    CompletableFuture<String> async(Session session) {
        return session.async().incrBy(COUNTER, 1).thenApply(result -> "done");
    }

    @GetMapping("/write/async-empty")
    CompletableFuture<Void> asyncWithoutBody(Session session) {
        return session.async().incrBy(COUNTER, 1).thenAccept(result -> {});
    }

    @GetMapping("/write/async-method")
    CompletableFuture<String> asyncMethod() {
        return visits.add();
    }

    @GetMapping("/write/async-failure")
    CompletableFuture<String> asyncFailure() {
        return visits.addAndFail();
    }

    @GetMapping("/write/callable")
    Callable<String> callable() {
        return () -> liana.incrBy(COUNTER, 1).toString();
    }

    @GetMapping("/write/wrapped")
    CompletableFuture<Void> wrapped() {
        return CompletableFuture.runAsync(LianaSessions.wrap(() -> liana.incrBy(COUNTER, 1)));
    }

    @GetMapping("/read")
    String read(Session session) {
        String resumed = session.token();
        liana.getCounter(COUNTER);
        return resumed;
    }
}
