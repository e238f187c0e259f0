package io.github.lianadb.junit;

import io.github.lianadb.client.LianaClient;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A throwaway {@code lianad} process for tests. It starts empty on free loopback ports, and {@link #close} removes its
 * data. It works without JUnit. With JUnit, {@link LianaExtension} starts and stops it for you.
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

    private final Path directory;
    private final Thread shutdownHook = new Thread(this::stop, "liana-server-stop");
    private Process process;
    private Matcher status;
    private LianaClient client;

    private LianaServer(Path directory) {
        this.directory = directory;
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

    @Override
    public void close() {
        stop();
        try {
            Runtime.getRuntime().removeShutdownHook(shutdownHook);
        } catch (IllegalStateException shuttingDown) {
            // The hook is about to run, and will find nothing to do.
        }
    }

    private synchronized void stop() {
        if (client != null) {
            client.close();
        }
        if (process != null) {
            process.destroyForcibly().onExit().join();
        }
        if (Files.exists(directory)) {
            try (var paths = Files.walk(directory)) {
                for (Path path : paths.sorted(Comparator.reverseOrder()).toList()) {
                    Files.delete(path);
                }
            } catch (IOException e) {
                throw new UncheckedIOException("cannot remove " + directory, e);
            }
        }
    }

    private void start(String executable, String schema) throws IOException, InterruptedException {
        Runtime.getRuntime().addShutdownHook(shutdownHook);

        Files.writeString(directory.resolve("liana.yaml"), CONFIG);
        var command = new ArrayList<>(List.of(executable, "start", "--config", "liana.yaml"));
        if (schema != null) {
            Files.writeString(directory.resolve("schema.yaml"), schema);
            command.addAll(List.of("--schema", "schema.yaml"));
        }

        Path log = directory.resolve("lianad.log");
        try {
            process = new ProcessBuilder(command).directory(directory.toFile()).redirectErrorStream(true)
                    .redirectOutput(log.toFile()).start();
        } catch (IOException e) {
            throw new IOException("cannot run " + executable + "; build it with \"make build\", and then set LIANAD"
                    + " to its path or add it to the PATH", e);
        }

        long start = System.nanoTime();
        while (!(status = READY.matcher(Files.readString(log))).find()) {
            if (process.waitFor(10, TimeUnit.MILLISECONDS) || System.nanoTime() - start > START_TIMEOUT.toNanos()) {
                throw new IOException("lianad did not become ready: " + Files.readString(log));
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
            LianaServer server = null;
            try {
                server = new LianaServer(Files.createTempDirectory("liana-"));
                server.start(command(), schema);
                return server;
            } catch (IOException | InterruptedException e) {
                if (server != null) {
                    server.close();
                }
                if (e instanceof InterruptedException) {
                    Thread.currentThread().interrupt();
                }
                throw new IllegalStateException(e.getMessage(), e);
            }
        }

        /** A path must be absolute, because the server runs in its own directory. */
        private String command() {
            String name = System.getenv().getOrDefault("LIANAD", "");
            Path path = executable != null ? executable : Path.of(name.isEmpty() ? "lianad" : name);
            return (executable == null && path.getParent() == null ? path : path.toAbsolutePath()).toString();
        }
    }
}
