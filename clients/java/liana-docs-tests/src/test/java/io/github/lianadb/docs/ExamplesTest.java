package io.github.lianadb.docs;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.lianadb.junit.LianaServer;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.LocalTime;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** Compiles the Java blocks of the documentation, and runs those that show their output. */
class ExamplesTest {
    private static final Path ROOT = Path.of("../../..").toAbsolutePath().normalize();
    private static final Path SPRING_GUIDE = ROOT.resolve("docs/spring.md");

    @TempDir
    static Path classes;

    static List<Example> examples() throws IOException {
        var examples = new ArrayList<Example>();
        for (String directory : List.of("", "docs", "deploy", "clients/java")) {
            try (var pages = Files.newDirectoryStream(ROOT.resolve(directory), "*.md")) {
                for (Path page : pages) {
                    // A test in tests/arch keeps the blocks of a translation equal to those of its original.
                    if (!page.toString().endsWith(".zh-CN.md") && !page.equals(SPRING_GUIDE)) {
                        examples.addAll(Example.readAll(page));
                    }
                }
            }
        }
        return examples;
    }

    @BeforeAll
    static void compile() throws IOException {
        var arguments = new ArrayList<>(List.of("--release", "25", "-proc:none"));
        for (Example example : examples()) {
            Path file = classes.resolve(example.className() + ".java");
            Files.writeString(file, example.source());
            arguments.add(file.toString());
        }
        var errors = new ByteArrayOutputStream();
        int status = ToolProvider.getSystemJavaCompiler().run(null, null, errors, arguments.toArray(String[]::new));
        assertEquals(0, status, errors::toString);
    }

    static Stream<Example> examplesWithOutput() throws IOException {
        return examples().stream().filter(example -> !example.expectedOutput().isEmpty());
    }

    @ParameterizedTest
    @MethodSource("examplesWithOutput")
    void printsWhatItShows(Example example) throws Exception {
        waitIfNearMidnight();
        PrintStream standardOutput = System.out;
        var output = new ByteArrayOutputStream();
        try (LianaServer server = startServer(example.page());
                var loader = new URLClassLoader(new URL[] {classes.toUri().toURL()}, getClass().getClassLoader())) {
            System.setOut(new PrintStream(output, true, UTF_8));
            loader.loadClass(example.className()).getMethod("run", LianaServer.class).invoke(null, server);
        } finally {
            System.setOut(standardOutput);
        }
        assertEquals(example.expectedOutput(), output.toString(UTF_8).lines().toList(), example.toString());
    }

    /** Keeps a daily quota from resetting while an example runs. */
    private static void waitIfNearMidnight() throws InterruptedException {
        Duration left = Duration.between(LocalTime.now(ZoneOffset.UTC), LocalTime.MAX);
        if (left.toMinutes() == 0) {
            Thread.sleep(left.plusSeconds(1).toMillis());
        }
    }

    /** Starts a server with the schema that is named after the page, or else with the default schema. */
    private static LianaServer startServer(Path page) {
        LianaServer.Builder builder = LianaServer.builder();
        Path schema = Path.of("src/test/resources", page.getFileName().toString().replace(".md", ".yaml"));
        if (Files.exists(schema)) {
            builder.schemaFile(schema);
        }
        return builder.start();
    }

    static List<Example> springExcerpts() throws IOException {
        return Example.readAll(SPRING_GUIDE);
    }

    /** The blocks of the Spring guide are parts of a service that has its own build and tests. */
    @ParameterizedTest
    @MethodSource("springExcerpts")
    void springGuideQuotesItsService(Example excerpt) throws IOException {
        var service = new StringBuilder();
        Path sources = ROOT.resolve("examples/spring/src/main/java/com/example/likes");
        try (var files = Files.newDirectoryStream(sources, "*.java")) {
            for (Path file : files) {
                service.append(Files.readString(file));
            }
        }
        for (String member : excerpt.code().split("\n\n")) {
            assertTrue(service.toString().contains(member.indent(4)), excerpt + " is not in the service:\n" + member);
        }
    }
}
