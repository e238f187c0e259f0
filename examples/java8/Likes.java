import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.HttpURLConnection;
import java.net.URI;
import java.util.Arrays;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Counts a view and adds a like from Java 8, through the JSON API. It needs only the JDK.
 *
 * <p>The arguments are the URLs of the nodes. If the cluster has API keys, set LIANA_KEY. See docs/limits.md.
 */
public final class Likes {
    private static final int CONNECT_TIMEOUT_MILLIS = 1000;
    // A node waits up to 2.5 seconds for a leader before it responds, so this timeout must be longer.
    private static final int READ_TIMEOUT_MILLIS = 4000;
    // Liana remembers a request ID for 10 minutes, so retries must end well before that.
    private static final long RETRY_NANOS = TimeUnit.SECONDS.toNanos(30);

    private final List<String> nodes;
    private final String apiKey;
    private final AtomicInteger currentNode = new AtomicInteger();

    /** Creates an instance that all threads can share. The key is null if the cluster has no API keys. */
    public Likes(List<String> nodes, String apiKey) {
        this.nodes = nodes;
        this.apiKey = apiKey;
    }

    public static void main(String[] args) throws IOException, InterruptedException {
        Likes likes = new Likes(Arrays.asList(args), System.getenv("LIANA_KEY"));

        Session firstRequest = likes.session("");
        System.out.println("views: " + firstRequest.view(8));
        System.out.println("changed: " + firstRequest.like(42, 8));
        String cookie = firstRequest.token();

        Session nextRequest = likes.session(cookie);
        System.out.println("likes: " + nextRequest.countLikes(8));
    }

    /** Starts a session with the token of the user's previous request, which may be null or empty. */
    public Session session(String token) {
        // A user can edit a cookie, so accept only characters that are safe in JSON and in a URL.
        return new Session(token != null && token.matches("[\\w.~-]*") ? token : "");
    }

    /** A session lets one user read their own writes on any node. Use it from one thread at a time. */
    public final class Session {
        private String token;

        private Session(String token) {
            this.token = token;
        }

        /** Returns the token to keep for the user's next request. */
        public String token() {
            return token;
        }

        /** Counts a view of a note, and returns its number of views. */
        public long view(long note) throws IOException, InterruptedException {
            String counter = "{\"vertex\": " + vertex("note", note) + ", \"metric\": \"views\"}";
            String increment = "\"increment\": {\"counter\": " + counter + ", \"delta\": 1}";
            return Long.parseLong(field(write("/v1/counters:incr", increment), "value"));
        }

        /** Adds a like, and returns whether it is new. */
        public boolean like(long user, long note) throws IOException, InterruptedException {
            String ends = "\"src\": " + vertex("user", user) + ", \"dst\": " + vertex("note", note);
            String edge = "\"edge\": {\"type\": \"like\", " + ends + "}";
            return Boolean.parseBoolean(field(write("/v1/edges", edge), "changed"));
        }

        /** Returns the number of likes of a note. */
        public long countLikes(long note) throws IOException, InterruptedException {
            String path = "/v1/vertices/note/" + note + "/edges/liked_by:count?consistency.token=" + token;
            return Long.parseLong(field(keepToken(call(path, null)), "count"));
        }

        private String write(String path, String fields) throws IOException, InterruptedException {
            // Every attempt sends the same request ID, so Liana applies the write only once.
            String id = UUID.randomUUID().toString();
            String body = "{" + fields + ", \"request_id\": \"" + id + "\", \"token\": \"" + token + "\"}";
            return keepToken(call(path, body));
        }

        private String keepToken(String response) {
            String newToken = field(response, "token");
            if (!newToken.isEmpty()) {
                token = newToken;
            }
            return response;
        }
    }

    /**
     * Sends a POST request, or a GET request if the body is null. After a temporary failure, it tries the next node.
     * If it throws an exception, an earlier attempt of a write may still have been applied.
     */
    private String call(String path, String body) throws IOException, InterruptedException {
        long start = System.nanoTime();
        while (true) {
            int node = currentNode.get();
            Response response = null;
            IOException failure;
            try {
                response = send(nodes.get(node) + path, body);
                if (response.succeeded()) {
                    return response.body;
                }
                failure = new IOException("HTTP " + response.status + ": " + response.body);
            } catch (IOException e) {
                failure = e;
            }

            boolean rejected = response != null && !response.mayRetry();
            if (rejected || System.nanoTime() - start > RETRY_NANOS) {
                throw failure;
            }

            // Later calls also avoid this node. The jitter keeps threads from retrying all at once.
            currentNode.compareAndSet(node, (node + 1) % nodes.size());
            long delayMillis = response == null ? 0 : TimeUnit.SECONDS.toMillis(response.retryAfterSeconds);
            Thread.sleep(delayMillis + ThreadLocalRandom.current().nextInt(50, 150));
        }
    }

    private Response send(String url, String body) throws IOException {
        HttpURLConnection http = (HttpURLConnection) URI.create(url).toURL().openConnection();
        http.setConnectTimeout(CONNECT_TIMEOUT_MILLIS);
        http.setReadTimeout(READ_TIMEOUT_MILLIS);
        if (apiKey != null) {
            http.setRequestProperty("Authorization", "Bearer " + apiKey);
        }

        if (body != null) {
            http.setRequestProperty("Content-Type", "application/json");
            http.setDoOutput(true);
            try (OutputStream out = http.getOutputStream()) {
                out.write(body.getBytes(UTF_8));
            }
        }

        int status = http.getResponseCode();
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        try (InputStream in = status < 400 ? http.getInputStream() : http.getErrorStream()) {
            byte[] buffer = new byte[4096];
            for (int n; in != null && (n = in.read(buffer)) >= 0; ) {
                bytes.write(buffer, 0, n);
            }
        }

        // HttpURLConnection reports no error if the connection breaks in the middle of the body.
        if (bytes.size() < http.getContentLength()) {
            throw new IOException("the response from " + url + " is incomplete");
        }
        return new Response(status, bytes.toString("UTF-8"), http.getHeaderFieldInt("Retry-After", 0));
    }

    private static final class Response {
        final int status;
        final String body;
        final int retryAfterSeconds;

        Response(int status, String body, int retryAfterSeconds) {
            this.status = status;
            this.body = body;
            this.retryAfterSeconds = retryAfterSeconds;
        }

        /** INVERSE_PENDING means that the write was applied. Its metadata has the result and the token. */
        boolean succeeded() {
            return status == 200 || field(body, "reason").equals("INVERSE_PENDING");
        }

        /** A retryable error has a delay. An unknown outcome has the status 499 or higher. */
        boolean mayRetry() {
            return retryAfterSeconds > 0 || status >= 499;
        }
    }

    private static String vertex(String type, long id) {
        return "{\"type\": \"" + type + "\", \"id\": \"" + id + "\"}";
    }

    /**
     * Returns the first number, boolean or token with the given name, or an empty string. That is enough for these
     * three calls. Use your application's JSON library for lists, properties and string IDs.
     */
    private static String field(String json, String name) {
        Matcher match = Pattern.compile("\"" + name + "\":\\s*\"?([\\w.~-]*)").matcher(json);
        return match.find() ? match.group(1) : "";
    }
}
