package io.github.lianadb.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.lianadb.client.Counter;
import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.Session;
import io.github.lianadb.junit.LianaExtension;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.actuate.health.Status;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.autoconfigure.web.servlet.DispatcherServletAutoConfiguration;
import org.springframework.boot.autoconfigure.web.servlet.ServletWebServerFactoryAutoConfiguration;
import org.springframework.boot.autoconfigure.web.servlet.WebMvcAutoConfiguration;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

@Timeout(120)
class StarterTest {
    @RegisterExtension
    static final LianaExtension LIANA = new LianaExtension();

    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private static final Counter COUNTER = Counter.of("visits");
    private static ConfigurableApplicationContext app;

    private final ApplicationContextRunner runner =
            new ApplicationContextRunner().withConfiguration(AutoConfigurations.of(LianaAutoConfiguration.class));

    @RestController
    @ImportAutoConfiguration({ServletWebServerFactoryAutoConfiguration.class, DispatcherServletAutoConfiguration.class,
        WebMvcAutoConfiguration.class, LianaAutoConfiguration.class})
    static class App {
        @GetMapping("/write/{ending}")
        void write(Session session, @PathVariable String ending, HttpServletResponse response) throws IOException {
            session.incrBy(COUNTER, 1);
            session.incrBy(COUNTER, 1);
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

        @GetMapping("/read")
        String read(Session session) {
            String resumed = session.token();
            session.getCounter(COUNTER);
            return resumed;
        }
    }

    @BeforeAll
    static void start() {
        app = SpringApplication.run(App.class, "--server.address=127.0.0.1", "--server.port=0",
                "--spring.main.banner-mode=off", "--logging.level.root=off", "--liana.addresses=" + LIANA.address(),
                "--liana.health-timeout=1m", "--liana.cookie.secure=true");
    }

    @AfterAll
    static void stop() {
        app.close();
    }

    private static HttpResponse<String> get(String path, String cookie) throws Exception {
        var uri = URI.create("http://127.0.0.1:" + app.getEnvironment().getProperty("local.server.port") + path);
        var request = HttpRequest.newBuilder(uri).header("Cookie", cookie).build();
        return HTTP.send(request, HttpResponse.BodyHandlers.ofString());
    }

    @ParameterizedTest
    @ValueSource(strings = {
        "empty", "stream", "writer", "flush", "redirect", "error", "message", "reset", "async", "async-empty"})
    void writeSetsOneCookieThatTheNextRequestResumes(String ending) throws Exception {
        List<String> cookies = get("/write/" + ending, "other=1").headers().allValues("Set-Cookie");
        assertThat(cookies).singleElement().asString()
                .matches("liana_session=[^;]+; Path=/; Secure; HttpOnly; SameSite=Lax");

        String cookie = cookies.get(0).split(";")[0];
        var read = get("/read", cookie);
        assertThat("liana_session=" + read.body()).isEqualTo(cookie);
        assertThat(read.headers().allValues("Set-Cookie")).isEmpty();
    }

    @Test
    void runningServerIsUp() {
        assertThat(app.getBean(LianaHealthIndicator.class).health().getStatus()).isEqualTo(Status.UP);
    }

    @Test
    void failedTlsHandshakeIsDown() {
        runner.withPropertyValues("liana.addresses=" + LIANA.address(), "liana.tls.enabled=true",
                "liana.health-timeout=500ms").run(context ->
                assertThat(context.getBean(LianaHealthIndicator.class).health().getStatus()).isEqualTo(Status.DOWN));
    }

    @ParameterizedTest
    @CsvSource({"healthy,UP", "degraded,UP", "unhealthy,DOWN", "unknown,UNKNOWN", "'',UNKNOWN", "new,UNKNOWN"})
    void onlyConfirmedHealthIsUp(String state, String status) {
        var report = io.github.lianadb.liana.v1.Health.newBuilder().setState(state).build();
        assertThat(LianaHealthIndicator.of(report).getStatus().getCode()).isEqualTo(status);
    }

    @ParameterizedTest
    @CsvSource({
        "liana.tls.enable=true, liana.tls.enable",
        "liana.tls.ca=ca.pem, liana.tls.enabled",
        "liana.api-key=two words, apiKey",
        "liana.timeout=0s, timeout"})
    void invalidPropertyStopsTheApplication(String property, String message) {
        runner.withPropertyValues(property).run(context ->
                assertThat(context).getFailure().rootCause().hasMessageContaining(message));
    }

    @Test
    void worksWithoutActuatorAndSpringMvc() {
        var customized = new AtomicBoolean();
        runner.withClassLoader(new FilteredClassLoader("org.springframework.boot.actuate", "org.springframework.web"))
                .withBean(LianaClientCustomizer.class, () -> builder -> customized.set(true))
                .withPropertyValues("liana.addresses=" + LIANA.address(), "liana.api-key=secret").run(context -> {
                    assertThat(context).hasSingleBean(LianaClient.class).doesNotHaveBean("lianaHealthIndicator");
                    assertThat(context.getBean(LianaProperties.class).toString()).doesNotContain("secret");
                    assertThat(customized).isTrue();
                });
    }
}
