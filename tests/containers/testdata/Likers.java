import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import io.github.lianadb.client.Edge;
import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.LianaException;
import io.github.lianadb.client.Vertex;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/** Likes note:1 from many clients, each with its own connection. It reports their results as JSON on port 8080. */
public final class Likers {
    /** With this many connections, it is very unlikely that one of three gateways gets none. */
    private static final int CLIENTS = 24;

    private final AtomicLong lastUser = new AtomicLong();
    private final long[] acknowledged = new long[CLIENTS];
    private final long[] slowestMillis = new long[CLIENTS];
    private long failed;

    /** The arguments are the address, the file of the certificate authority, and the file of the API key. */
    public static void main(String[] args) throws IOException {
        var likers = new Likers();
        var threads = Executors.newScheduledThreadPool(CLIENTS);
        String key = Files.readString(Path.of(args[2])).strip();
        for (int i = 0; i < CLIENTS; i++) {
            int index = i;
            // The timeout is long, so that a busy machine causes no failure.
            LianaClient client = LianaClient.builder(args[0]).tls(Path.of(args[1])).apiKey(key)
                    .timeout(Duration.ofMinutes(4)).build();
            threads.scheduleWithFixedDelay(() -> likers.like(index, client), 0, 1, TimeUnit.SECONDS);
        }

        HttpServer server = HttpServer.create(new InetSocketAddress(8080), 0);
        server.createContext("/", likers::report);
        server.start();
    }

    private void like(int index, LianaClient client) {
        long start = System.nanoTime();
        try {
            client.addEdge(Edge.of(Vertex.of("user", lastUser.incrementAndGet()), "like", Vertex.of("note", 1)));
            synchronized (this) {
                acknowledged[index]++;
                slowestMillis[index] = Math.max(slowestMillis[index], (System.nanoTime() - start) / 1_000_000);
            }
        } catch (LianaException e) {
            System.err.println(e);
            synchronized (this) {
                failed++;
            }
        }
    }

    /** The path /reset also starts a new period for the slowest writes. */
    private synchronized void report(HttpExchange exchange) throws IOException {
        byte[] body = "{\"acknowledged\": %s, \"slowestMillis\": %s, \"failed\": %d}\n"
                .formatted(Arrays.toString(acknowledged), Arrays.toString(slowestMillis), failed)
                .getBytes(StandardCharsets.UTF_8);
        if (exchange.getRequestURI().getPath().equals("/reset")) {
            Arrays.fill(slowestMillis, 0);
        }

        try (exchange) {
            exchange.sendResponseHeaders(200, body.length);
            exchange.getResponseBody().write(body);
        }
    }
}
