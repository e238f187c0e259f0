package io.github.lianadb.junit;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.lianadb.client.LianaClient;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A throwaway {@code lianad} process for tests. It starts empty on free loopback ports. It stops when it is closed, or
 * else after the JVM has exited, and its data is then removed.
 *
 * <p>It works without JUnit. With JUnit, {@link LianaExtension} starts and stops it for you.
 */
public final class LianaServer implements AutoCloseable {
    /** It is generous, so that an overloaded machine does not fail tests. */
    private static final Duration START_TIMEOUT = Duration.ofMinutes(1);
    private static final Pattern READY = Pattern.compile("liana ready grpc=(\\S+) http=(\\S+) resp=(\\S+) ");
    /** Two shards deliver inverse edges as a large cluster does. Temporary file systems may lack the disk reserve. */
    private static final String CONFIG = """
            data_dir: data
            shards: 2
            grpc_addr: 127.0.0.1:0
            http_addr: 127.0.0.1:0
            resp_addr: 127.0.0.1:0
            peer_addr: 127.0.0.1:0
            log_level: error
            disk:
              reserve_bytes: 0
            """;
    /**
     * This script executes its arguments. When its standard input closes, it kills that program and removes the
     * directory $0. The input closes once the program or the JVM has exited. A shutdown hook would instead stop the
     * server while Spring's hook is still closing beans that use it, and would not run if an IDE kills the JVM.
     */
    private static final String WATCHDOG = """
            exec 3<&0
            (read -r _ <&3; kill -9 $$; sleep 1; rm -rf "$0") >/dev/null 2>&1 &
            exec "$@"
            """;
    /** The shell exits with these codes if it cannot execute or find a program. */
    private static final List<Integer> CANNOT_EXECUTE = List.of(126, 127);

    private final String executable;
    private final String schema;
    private Process process;
    private volatile Matcher status;
    private LianaClient client;

    private LianaServer(String executable, String schema) {
        this.executable = executable;
        this.schema = schema;
    }

    public static Builder builder() {
        return new Builder();
    }

    /** Returns the gRPC address as host:port. */
    public String address() {
        return status.group(1);
    }

    /** Returns the address of the JSON API as host:port. */
    public String httpAddress() {
        return status.group(2);
    }

    /** Returns the address of the Redis protocol as host:port. */
    public String respAddress() {
        return status.group(3);
    }

    /** Returns a client that is connected to the server, and is closed with it. */
    public synchronized LianaClient client() {
        if (client == null) {
            client = LianaClient.builder(address()).build();
        }
        return client;
    }

    /**
     * Replaces the server with an empty one that has the same addresses and the initial schema. Existing clients
     * reconnect by themselves, but open watches fail. Do not call it while other tests use the server in parallel.
     */
    public synchronized void reset() {
        stop();
        start("--grpc-addr", address(), "--http-addr", httpAddress(), "--resp-addr", respAddress());
    }

    @Override
    public synchronized void close() {
        if (client != null) {
            client.close();
        }
        stop();
    }

    private void stop() {
        if (process != null) {
            process.destroyForcibly().onExit().join();
        }
    }

    private synchronized void start(String... flags) {
        try {
            launch(flags);
        } catch (IOException | InterruptedException e) {
            stop();
            if (e instanceof InterruptedException) {
                Thread.currentThread().interrupt();
            }
            throw new IllegalStateException(e.getMessage(), e);
        }
    }

    private void launch(String... flags) throws IOException, InterruptedException {
        if (System.getProperty("os.name").startsWith("Windows")) {
            throw new IOException("lianad does not run on Windows; use Testcontainers, as docs/spring.md describes");
        }

        Path directory = Files.createTempDirectory("liana-").toAbsolutePath();
        Files.writeString(directory.resolve("liana.yaml"), CONFIG);
        var command = new ArrayList<>(List.of("/bin/sh", "-c", WATCHDOG, directory.toString()));
        command.addAll(List.of(executable, "start", "--config", "liana.yaml"));
        command.addAll(List.of(flags));
        if (schema != null) {
            Files.writeString(directory.resolve("schema.yaml"), schema);
            command.addAll(List.of("--schema", "schema.yaml"));
        }

        // The log is opened first, because the watchdog removes it after a failed start.
        Path logFile = Files.createFile(directory.resolve("lianad.log"));
        try (InputStream log = Files.newInputStream(logFile)) {
            process = new ProcessBuilder(command).directory(directory.toFile()).redirectErrorStream(true)
                    .redirectOutput(logFile.toFile()).start();
            status = awaitReady(log);
        }
    }

    private Matcher awaitReady(InputStream log) throws IOException, InterruptedException {
        var output = new ByteArrayOutputStream();
        long start = System.nanoTime();
        while (true) {
            boolean exited = process.waitFor(10, TimeUnit.MILLISECONDS);
            if (exited && CANNOT_EXECUTE.contains(process.exitValue())) {
                throw new IOException("cannot run " + executable + "; build it with \"make build\", and then set LIANAD"
                        + " to its path or add it to the PATH");
            }

            log.transferTo(output);
            if (exited || System.nanoTime() - start > START_TIMEOUT.toNanos()) {
                throw new IOException("lianad did not become ready: " + output.toString(UTF_8));
            }

            Matcher ready = READY.matcher(output.toString(UTF_8));
            if (ready.find()) {
                return ready;
            }
        }
    }

    /** Configures a server. */
    public static final class Builder {
        private Path executable;
        private String schema;

        private Builder() {}

        /** Sets the path of lianad. The default is the environment variable LIANAD, or else lianad on the PATH. */
        public Builder executable(Path executable) {
            this.executable = executable;
            return this;
        }

        /** Replaces the default schema with the given YAML text. */
        public Builder schema(String yaml) {
            schema = yaml;
            return this;
        }

        /** Replaces the default schema with the contents of a YAML file. */
        public Builder schemaFile(Path file) {
            try {
                return schema(Files.readString(file));
            } catch (IOException e) {
                throw new UncheckedIOException("cannot read the schema file " + file, e);
            }
        }

        /** Starts a server and waits until it is ready, or throws IllegalStateException with the server's output. */
        public LianaServer start() {
            var server = new LianaServer(command(), schema);
            server.start();
            return server;
        }

        /** A path must be absolute, because the server runs in its own directory. */
        private String command() {
            String name = System.getenv().getOrDefault("LIANAD", "");
            Path path = executable != null ? executable : Path.of(name.isEmpty() ? "lianad" : name);
            return (executable == null && path.getParent() == null ? path : path.toAbsolutePath()).toString();
        }
    }
}
