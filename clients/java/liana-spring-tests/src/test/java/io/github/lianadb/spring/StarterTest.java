package io.github.lianadb.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.lianadb.client.Liana;
import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.LianaException;
import io.github.lianadb.client.Vertex;
import io.github.lianadb.junit.LianaExtension;
import io.micrometer.core.instrument.MeterRegistry;
import java.io.File;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicBoolean;
import javax.xml.parsers.DocumentBuilderFactory;
import javax.xml.xpath.XPathFactory;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootVersion;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.util.TestPropertyValues;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.StandardEnvironment;

@Timeout(120)
class StarterTest {
    @RegisterExtension
    static final LianaExtension LIANA = new LianaExtension();

    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private static ConfigurableApplicationContext app;

    private final ApplicationContextRunner runner =
            new ApplicationContextRunner().withConfiguration(AutoConfigurations.of(LianaAutoConfiguration.class));

    @BeforeAll
    static void start() {
        app = run("--liana.cookie.secure=true");
    }

    private static ConfigurableApplicationContext run(String... args) {
        var application = new SpringApplication(TestApplication.class);
        application.setDefaultProperties(Map.of(
                "server.address", "127.0.0.1",
                "server.port", "0",
                "spring.main.banner-mode", "off",
                "spring.task.execution.pool.core-size", "1",
                "logging.level.root", "off",
                "management.endpoint.health.show-details", "always",
                "management.metrics.observations.include-active-long-task-timer", "true",
                "liana.addresses", LIANA.address(),
                "liana.health-timeout", "1m"));
        return application.run(args);
    }

    @AfterAll
    static void stop() {
        app.close();
    }

    private static HttpResponse<String> get(String path, String cookie) throws Exception {
        return get(app, path, "Cookie", cookie);
    }

    private static HttpResponse<String> get(ConfigurableApplicationContext target, String path, String header,
            String value) throws Exception {
        var uri = URI.create("http://127.0.0.1:" + target.getEnvironment().getProperty("local.server.port") + path);
        var request = HttpRequest.newBuilder(uri).header(header, value).build();
        return HTTP.send(request, HttpResponse.BodyHandlers.ofString());
    }

    @Test
    void starterAddsOnlyTheClientToTheDependencies() throws Exception {
        assertThat(SpringBootVersion.getVersion()).isEqualTo(System.getProperty("expected.boot.version"));

        var parser = DocumentBuilderFactory.newInstance().newDocumentBuilder();
        var pom = parser.parse(new File("../../liana-spring-boot-starter/pom.xml"));
        var xpath = XPathFactory.newInstance().newXPath();
        String transitive = "/project/dependencies/dependency[not(scope='provided')]/artifactId";
        assertThat(xpath.evaluate("count(" + transitive + ")", pom)).isEqualTo("1");
        assertThat(xpath.evaluate(transitive, pom)).isEqualTo("liana-client");
    }

    @ParameterizedTest
    @ValueSource(strings = {
        "empty", "stream", "writer", "flush", "redirect", "error", "message", "reset", "exception", "async",
        "async-empty", "async-method", "async-failure", "callable", "wrapped"})
    void writeSetsOneCookieThatTheNextRequestResumes(String ending) throws Exception {
        List<String> cookies = get("/write/" + ending, "other=1").headers().allValues("Set-Cookie");
        assertThat(cookies).singleElement().asString()
                .matches("liana_session=[^;]+; Path=/; Secure; HttpOnly; SameSite=Lax");

        String cookie = cookies.get(0).split(";")[0];
        var read = get("/read", cookie);
        assertThat("liana_session=" + read.body()).isEqualTo(cookie);
        assertThat(read.headers().allValues("Set-Cookie")).isEmpty();
    }

    @ParameterizedTest
    @ValueSource(strings = {"async-method", "async-failure", "callable"})
    void taskIsDecoratedAndLeavesNoSessionOnItsThread(String ending) throws Exception {
        int decorated = TestApplication.DECORATED_TASKS.get();
        get("/write/" + ending, "other=1");
        assertThat(TestApplication.DECORATED_TASKS).hasValue(decorated + 1);

        var onlyThread = app.getBean("applicationTaskExecutor", Executor.class);
        assertThat(CompletableFuture.supplyAsync(LianaSessions::current, onlyThread).get()).isNull();
    }

    @Test
    void asyncMethodWorksOutsideRequests() throws Exception {
        assertThat(app.getBean(TestApplication.Visits.class).add().get()).isEqualTo("task-1");
    }

    @Test
    void headerCarriesTheSessionOfAWriteOnTheApplicationsExecutor() throws Exception {
        String header = "Liana-Session";
        try (var other = run("--liana.session-header=" + header, "--spring.profiles.active=own-executor")) {
            var write = get(other, "/write/async-method", header, "damaged");
            assertThat(write.body()).isEqualTo("own");
            assertThat(write.headers().allValues("Set-Cookie")).isEmpty();
            String token = write.headers().firstValue(header).orElseThrow();

            var read = get(other, "/read", header, token);
            assertThat(read.body()).isEqualTo(token);
            assertThat(read.headers().allValues(header)).isEmpty();
            assertThat(get(other, "/read", "Cookie", "liana_session=" + token).body()).isEmpty();
        }
    }

    @Test
    void callsAreTimedByMethodAndOutcome() {
        var liana = app.getBean(Liana.class);
        liana.countEdges(Vertex.of("note", 1).in("like"));
        assertThatThrownBy(() -> liana.countEdges(Vertex.of("note", 1).in("missing")))
                .isInstanceOf(LianaException.Invalid.class);

        assertThat(countEdgesCalls("OK", "none")).isEqualTo(1);
        assertThat(countEdgesCalls("INVALID_FIELD", "Invalid")).isEqualTo(1);

        // Only an observation also measures the calls in flight.
        var active = app.getBean(MeterRegistry.class).find("liana.client.calls.active").meters();
        assertThat(active.isEmpty()).isEqualTo(SpringBootVersion.getVersion().startsWith("2."));
    }

    private static long countEdgesCalls(String outcome, String error) {
        return app.getBean(MeterRegistry.class).get("liana.client.calls")
                .tags("method", "liana.v1.Graph/CountEdges", "outcome", outcome, "error", error).timer().count();
    }

    @Test
    void runningServerIsUp() throws Exception {
        assertThat(get("/actuator/health/liana", "other=1").body()).contains("\"status\":\"UP\"", "\"state\"");
    }

    @Test
    void failedTlsHandshakeIsDown() {
        runner.withPropertyValues("liana.addresses=" + LIANA.address(), "liana.tls.enabled=true",
                "liana.health-timeout=500ms").run(context -> {
                    // The indicator's interface depends on the version of Spring Boot.
                    Object indicator = context.getBean("lianaHealthIndicator");
                    Object health = indicator.getClass().getMethod("health").invoke(indicator);
                    assertThat(health).asString().startsWith("DOWN");
                });
    }

    @ParameterizedTest
    @CsvSource({"healthy,UP", "degraded,UP", "unhealthy,DOWN", "unknown,UNKNOWN", "'',UNKNOWN", "new,UNKNOWN"})
    void onlyConfirmedHealthIsUp(String state, String status) {
        assertThat(HealthReport.statusOf(state)).isEqualTo(status);
    }

    @ParameterizedTest
    @CsvSource({
        "liana.tls.enable=true, liana.tls.enable",
        "liana.tls.ca=ca.pem, liana.tls.enabled",
        "liana.api-key=two words, apiKey",
        "liana.session-header=two words, liana.session-header",
        "liana.auth-header=Authorization: Bearer, liana.auth-header",
        "liana.max-waiting-calls=-1, maxWaitingCalls",
        "liana.max-staleness=2d, maxStaleness",
        "liana.timeout=0s, timeout"})
    void invalidPropertyStopsTheApplication(String property, String message) {
        runner.withPropertyValues(property).run(context ->
                assertThat(NestedExceptionUtils.getRootCause(context.getStartupFailure()))
                        .hasMessageContaining(message));
    }

    @Test
    void theLimitOfWaitingCallsFitsTomcatsPool() {
        var environment = new StandardEnvironment();
        assertThat(LianaAutoConfiguration.maxWaitingCalls(null, environment)).isEmpty();
        TestPropertyValues.of("server.tomcat.threads.max=30").applyTo(environment);
        assertThat(LianaAutoConfiguration.maxWaitingCalls(null, environment)).contains(20);
        assertThat(LianaAutoConfiguration.maxWaitingCalls(25, environment)).contains(25);
    }

    @Test
    void worksWithoutActuatorAndSpringMvc() {
        var customized = new AtomicBoolean();
        var loader = new FilteredClassLoader(
                "org.springframework.boot.actuate", "org.springframework.boot.health", "org.springframework.web");
        runner.withClassLoader(loader)
                .withBean(LianaClientCustomizer.class, () -> builder -> customized.set(true))
                .withPropertyValues("liana.addresses=" + LIANA.address(), "liana.api-key=secret").run(context -> {
                    assertThat(context).hasSingleBean(LianaClient.class).doesNotHaveBean("lianaHealthIndicator");
                    assertThat(context.getBean(LianaProperties.class).toString()).doesNotContain("secret");
                    assertThat(customized).isTrue();
                });
    }
}
