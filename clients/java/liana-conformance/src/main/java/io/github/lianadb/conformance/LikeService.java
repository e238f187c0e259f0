package io.github.lianadb.conformance;

import io.github.lianadb.client.*;
import java.io.IOException;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicReferenceArray;
import java.util.concurrent.atomic.LongAdder;
import java.util.stream.IntStream;

/**
 * Runs the "app" workload of lianabench on an empty cluster, and prints the nodes' events per call as JSON.
 * scripts/peer-reads starts it.
 *
 * <p>The arguments are the kind of IDs (integer or string), the number of callers, and the comma-separated gRPC and
 * HTTP addresses of the nodes. The program fails if a call fails.
 */
public final class LikeService {
    // These are the sizes of the small store of `lianabench scale-out`.
    private static final int USERS = 10_000;
    private static final int NOTES = 50_000;
    private static final int LOAD_BATCH_SIZE = 500;
    private static final int LIKES_PER_USER = 24;
    private static final int PAGE_SIZE = 20;
    private static final Duration WARMUP = Duration.ofSeconds(40);
    private static final Duration MEASUREMENT = Duration.ofSeconds(24);
    private static final FeedQuery FEED = FeedQuery.builder()
            .count(ListKind.in("like")).count(ListKind.in("favorite")).metric("views").viewerEdge("like").build();

    private final Zipf readers = new Zipf(USERS, 0.8);
    private final Zipf popularNotes = new Zipf(NOTES, 0.99);
    private final List<Vertex> users;
    private final List<Vertex> notes;
    // Each call starts a session from its user's cookie, like a request to a web service.
    private final AtomicReferenceArray<String> cookies = new AtomicReferenceArray<>(USERS);
    private final List<List<Edge>> initialLikes = new ArrayList<>();
    // The default executor of a CompletableFuture would start a thread for each call on a machine with two cores.
    private final Executor executor = ForkJoinPool.commonPool()::execute;
    private final LongAdder calls = new LongAdder();
    private final CompletableFuture<Void> failure = new CompletableFuture<>();

    private LikeService(boolean stringIds) {
        users = vertices("user", USERS, stringIds);
        notes = vertices("note", NOTES, stringIds);
    }

    public static void main(String[] args) throws IOException, InterruptedException {
        var service = new LikeService(args[0].equals("string"));
        int callers = Integer.parseInt(args[1]);
        List<String> addresses = List.of(args[2].split(","));
        List<String> httpAddresses = List.of(args[3].split(","));

        try (LianaClient client = LianaClient.builder(addresses).build()) {
            service.load(client);

            // A node copies nothing before it follows a shard, which it begins to do in the first pass.
            for (int pass = 0; pass < 2; pass++) {
                addresses.forEach(service::readAllNotes);
            }
            for (int i = 0; i < callers; i++) {
                service.callRepeatedly(client);
            }
            Thread.sleep(WARMUP.toMillis());

            Totals before = service.totals(httpAddresses);
            Thread.sleep(MEASUREMENT.toMillis());
            Totals after = service.totals(httpAddresses);
            service.failure.getNow(null);

            double calls = after.calls - before.calls;
            System.out.printf("{\"ids\": \"%s\", \"callers\": %d, \"calls\": %s, \"peer_reads_per_call\": %s, "
                    + "\"frames_per_call\": %s}%n", args[0], callers, calls,
                    (after.peerReads - before.peerReads) / calls, (after.frames - before.frames) / calls);
        }
    }

    private static List<Vertex> vertices(String type, int count, boolean stringIds) {
        return IntStream.rangeClosed(1, count)
                .mapToObj(i -> stringIds ? Vertex.of(type, type + "-" + i) : Vertex.of(type, i)).toList();
    }

    /** Adds the initial likes. Like a returning user, each cookie then has the token of an old write. */
    private void load(LianaClient client) {
        // Each note gets a view from its author. A page must ask a leader about a string ID that was never written.
        for (int i = 0; i < NOTES; i += LOAD_BATCH_SIZE) {
            notes.subList(i, i + LOAD_BATCH_SIZE).stream().map(note -> client.async().incrBy(note.metric("views"), 1))
                    .toList().forEach(CompletableFuture::join);
        }

        var stored = new Zipf(NOTES, 0.9);
        var batch = new ArrayList<Mutation>();
        for (Vertex user : users) {
            List<Edge> likes = draw(stored, LIKES_PER_USER).stream().map(note -> Edge.of(user, "like", note)).toList();
            initialLikes.add(likes);
            likes.forEach(like -> batch.add(Mutation.add(like)));
            if (initialLikes.size() % 40 == 0 || initialLikes.size() == USERS) {
                client.mutateEdges(batch);
                batch.clear();
            }
        }

        Session first = client.session();
        first.addEdge(Edge.of(users.get(USERS - 1), "like", notes.get(NOTES - 1)));
        for (int i = 0; i < USERS; i++) {
            cookies.set(i, first.token());
        }
    }

    /** Lets one node copy the counts of all notes. A client with a single address cannot route to another node. */
    private void readAllNotes(String address) {
        try (LianaClient client = LianaClient.builder(address).build()) {
            for (int i = 0; i < NOTES; i += LOAD_BATCH_SIZE) {
                client.getVertices(users.get(0), notes.subList(i, i + LOAD_BATCH_SIZE), FEED);
            }
        }
    }

    /** Makes one call after another, until one fails or the client is closed. */
    private void callRepeatedly(LianaClient client) {
        call(client).thenRunAsync(() -> {
            calls.increment();
            callRepeatedly(client);
        }, executor).exceptionally(error -> {
            failure.completeExceptionally(error);
            return null;
        });
    }

    private CompletableFuture<?> call(LianaClient client) {
        var random = ThreadLocalRandom.current();
        int rank = readers.draw();
        Vertex user = users.get(rank);
        AsyncLiana liana = client.session(cookies.get(rank), token -> cookies.set(rank, token)).async();

        double percent = random.nextDouble(100);
        if (percent < 90) {
            return liana.getVertices(user, draw(popularNotes, PAGE_SIZE), FEED);
        }
        if (percent < 97) {
            return liana.listEdges(user.out("like").withNeighborType("note"), PAGE_SIZE, null);
        }
        if (percent < 99.5) {
            return liana.addEdge(Edge.of(user, "like", notes.get(popularNotes.draw())), WriteOption.returnCount());
        }
        return liana.deleteEdge(initialLikes.get(rank).get(random.nextInt(LIKES_PER_USER)), WriteOption.returnCount());
    }

    /** Returns distinct notes. */
    private List<Vertex> draw(Zipf ranks, int count) {
        var drawn = new LinkedHashSet<Vertex>();
        while (drawn.size() < count) {
            drawn.add(notes.get(ranks.draw()));
        }
        return List.copyOf(drawn);
    }

    private record Totals(double calls, double peerReads, double frames) {}

    /** Sums the metrics of the nodes. The load continues meanwhile, so it averages the calls over the same times. */
    private Totals totals(List<String> httpAddresses) throws IOException {
        double meanCalls = 0;
        double peerReads = 0;
        double frames = 0;
        for (String address : httpAddresses) {
            try (var in = URI.create("http://" + address + "/metrics").toURL().openStream()) {
                String metrics = new String(in.readAllBytes(), StandardCharsets.UTF_8);
                meanCalls += calls.doubleValue() / httpAddresses.size();
                peerReads += sum(metrics, "liana_peer_calls_total{kind=\"read\"");
                frames += sum(metrics, "liana_grpc_frames_total");
            }
        }
        return new Totals(meanCalls, peerReads, frames);
    }

    /** Fails if no series has the prefix, so that a renamed metric cannot be reported as 0. */
    private static double sum(String metrics, String prefix) {
        return metrics.lines().filter(line -> line.startsWith(prefix))
                .mapToDouble(line -> Double.parseDouble(line.substring(line.lastIndexOf(' ') + 1)))
                .reduce(Double::sum).orElseThrow(() -> new IllegalStateException("a node does not report " + prefix));
    }

    /** Draws ranks from 0, with probabilities that are proportional to (rank + 1) ^ -exponent. */
    private static final class Zipf {
        private final double[] cumulative;

        Zipf(int ranks, double exponent) {
            cumulative = new double[ranks];
            Arrays.setAll(cumulative, rank -> Math.pow(rank + 1, -exponent));
            Arrays.parallelPrefix(cumulative, Double::sum);
        }

        int draw() {
            double point = ThreadLocalRandom.current().nextDouble(cumulative[cumulative.length - 1]);
            int found = Arrays.binarySearch(cumulative, point);
            return found >= 0 ? found : -found - 1;
        }
    }
}
