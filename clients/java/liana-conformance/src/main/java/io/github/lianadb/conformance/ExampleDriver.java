package io.github.lianadb.conformance;

import io.github.lianadb.client.Edge;
import io.github.lianadb.client.FeedItem;
import io.github.lianadb.client.FeedQuery;
import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.ListKind;
import io.github.lianadb.client.Session;
import io.github.lianadb.client.Vertex;
import io.github.lianadb.client.WriteOption;
import io.github.lianadb.client.WriteResult;
import java.io.DataInputStream;
import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.LongBuffer;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;

/**
 * Makes the calls of the "example" workload for lianabench. It uses only the JDK and the client's public API, so the
 * same file measures the jars of different releases.
 *
 * <pre>ExampleDriver ADDRESSES CALLERS [integer|uuid [CA_FILE]]</pre>
 *
 * <p>The addresses are separated by commas, and an API key comes from LIANA_API_KEY. Each caller is a platform thread,
 * or a virtual one with -Dliana.virtual=true.
 *
 * <p>The input is a sequence of rounds, and all numbers have 64 bits and are big-endian. A round is the number of its
 * operations, followed by each {@link Operation}. The callers take the operations in order. The driver then writes
 * three numbers for each one: its start and end in nanoseconds since the start of the round, and the value that
 * {@link #execute} returns. The program fails if a call fails.
 */
public final class ExampleDriver {
    private static final int PAGE_SIZE = 20;
    private static final int RANKING_SIZE = 10;
    private static final int RESULT_WORDS = 3;
    private static final List<String> LABELS = List.of("heart", "fire", "laugh", "wow", "sad");
    private static final ListKind LIKES = ListKind.in("like");
    private static final ListKind FAVORITES = ListKind.in("favorite");
    private static final ListKind REACTIONS = ListKind.in("reaction");
    private static final FeedQuery FEED = FeedQuery.builder()
            .count(LIKES).count(FAVORITES).topLabels(REACTIONS, LABELS.size()).metric("views").metric("claps")
            .viewerEdge("like").viewerEdge("favorite").viewerEdge("reaction").includeDetails().build();

    /** The input identifies a kind by its position. */
    private enum Kind { PAGE_AND_VIEW, OWN_LIKES, LIKE, UNLIKE, REACT, AUTHOR_TOTAL, RANKING }

    /** A view of the input: the kind, the user, the label, and the notes of a page. A write uses the first note. */
    private record Operation(LongBuffer input, int index) {
        static final int WORDS = 3 + PAGE_SIZE;
        private static final List<Kind> KINDS = List.of(Kind.values());

        Kind kind() {
            return KINDS.get((int) word(0));
        }

        long user() {
            return word(1);
        }

        String label() {
            return LABELS.get((int) word(2));
        }

        long note(int row) {
            return word(3 + row);
        }

        private long word(int position) {
            return input.get(index * WORDS + position);
        }
    }

    private final LianaClient client;
    private final boolean uuids;
    /** Each user's session token, as a browser would keep it. */
    private final Map<Long, String> cookies = new ConcurrentHashMap<>();
    /** The token of the first like. Every user has liked something before, so one without a cookie sends this one. */
    private final AtomicReference<String> oldCookie = new AtomicReference<>("");

    private ExampleDriver(LianaClient client, boolean uuids) {
        this.client = client;
        this.uuids = uuids;
    }

    public static void main(String[] args) throws IOException, InterruptedException, ExecutionException {
        String ids = args.length > 2 ? args[2] : "integer";
        if (args.length < 2 || args.length > 4 || !List.of("integer", "uuid").contains(ids)) {
            throw new IllegalArgumentException("usage: ExampleDriver ADDRESSES CALLERS [integer|uuid [CA_FILE]]");
        }

        int callers = Integer.parseInt(args[1]);
        var builder = LianaClient.builder(args[0].split(",", -1))
                .apiKey(Objects.requireNonNullElse(System.getenv("LIANA_API_KEY"), ""));
        if (args.length == 4) {
            builder.tls(Path.of(args[3]));
        }

        Thread.Builder threads = Boolean.getBoolean("liana.virtual") ? Thread.ofVirtual() : Thread.ofPlatform();
        try (var client = builder.build(); var pool = Executors.newFixedThreadPool(callers, threads.factory())) {
            var driver = new ExampleDriver(client, ids.equals("uuid"));
            var in = new DataInputStream(System.in);
            for (int count = readCount(in); count >= 0; count = readCount(in)) {
                byte[] operations = new byte[Math.multiplyExact(count, Operation.WORDS * Long.BYTES)];
                in.readFully(operations);

                System.out.write(driver.runRound(ByteBuffer.wrap(operations).asLongBuffer(), pool, callers));
                System.out.flush();
            }
        }
    }

    /** Returns the number of operations in the next round, or -1 at the end of the input. */
    private static int readCount(DataInputStream in) throws IOException {
        try {
            return Math.toIntExact(in.readLong());
        } catch (EOFException _) {
            return -1;
        }
    }

    /** Returns the encoded results of the operations. */
    private byte[] runRound(LongBuffer input, ExecutorService pool, int callers)
            throws InterruptedException, ExecutionException {
        int count = input.capacity() / Operation.WORDS;
        byte[] output = new byte[count * RESULT_WORDS * Long.BYTES];
        LongBuffer results = ByteBuffer.wrap(output).asLongBuffer();
        var next = new AtomicInteger();
        long start = System.nanoTime();

        Callable<Object> caller = Executors.callable(() -> {
            for (int i = next.getAndIncrement(); i < count; i = next.getAndIncrement()) {
                results.put(i * RESULT_WORDS, System.nanoTime() - start);
                long value = execute(new Operation(input, i));
                results.put(i * RESULT_WORDS + 1, System.nanoTime() - start);
                results.put(i * RESULT_WORDS + 2, value);
            }
        });
        for (Future<Object> finished : pool.invokeAll(Collections.nCopies(callers, caller))) {
            finished.get();
        }
        return output;
    }

    /** Makes the calls of an operation, and returns a value with which lianabench checks their results. */
    private long execute(Operation op) {
        Vertex user = vertex("user", op.user());
        return switch (op.kind()) {
            case PAGE_AND_VIEW -> showPage(op, user);
            case OWN_LIKES -> resume(op).listEdges(user.out("like").withNeighborType("note"), PAGE_SIZE, null)
                    .items().size();
            case LIKE, UNLIKE -> setLike(op, user) ? 1 : 0;
            case REACT -> {
                react(op, user);
                yield 1;
            }
            case AUTHOR_TOTAL -> client.getCounter(user.metric("likes_received"));
            case RANKING -> client.getRanking("hot_notes", RANKING_SIZE).entries().size();
        };
    }

    /** Reads a feed page, counts a view of its first note, and returns the sum of the page's counts and metrics. */
    private long showPage(Operation op, Vertex user) {
        var notes = new ArrayList<Vertex>(PAGE_SIZE);
        for (int row = 0; row < PAGE_SIZE; row++) {
            notes.add(vertex("note", op.note(row)));
        }

        long sum = 0;
        for (FeedItem item : resume(op).getVertices(user, notes, FEED)) {
            sum += readItem(item);
        }

        client.incrBy(notes.getFirst().metric("views"), 1); // A view has no user, so it needs no session.
        return sum;
    }

    /** Reads every column of a row, and returns the sum of its counts and metrics. */
    private static long readItem(FeedItem item) {
        long likes = item.count(LIKES);
        long favorites = item.count(FAVORITES);
        long reactions = 0;
        for (Map.Entry<String, Long> label : item.topLabels(REACTIONS).top().entrySet()) {
            reactions += label.getValue();
        }

        // The error uses the viewer's edges, which keeps the compiler from removing the code that reads them.
        boolean liked = item.viewerHas("like");
        boolean favorited = item.viewerHas("favorite");
        List<String> ownLabels = item.viewerEdge("reaction").map(Edge::labels).orElse(List.of());
        if (!LABELS.containsAll(ownLabels)) {
            throw new IllegalStateException(item.vertex() + " has an unknown label: liked " + liked + ", favorited "
                    + favorited + ", labels " + ownLabels);
        }
        return likes + favorites + reactions + item.metric("views") + item.metric("claps");
    }

    /** Adds or deletes a like, and reports whether that has changed it. */
    private boolean setLike(Operation op, Vertex user) {
        Session session = resume(op);
        Edge like = Edge.of(user, "like", vertex("note", op.note(0)));
        WriteResult result = op.kind() == Kind.LIKE ? session.addEdge(like, WriteOption.returnCount())
                : session.deleteEdge(like, WriteOption.returnCount());
        if (result.count().isEmpty()) {
            throw new IllegalStateException("the write did not return the count of " + like.dst());
        }

        cookies.put(op.user(), session.token());
        oldCookie.updateAndGet(old -> old.isEmpty() ? session.token() : old);
        return result.changed();
    }

    private void react(Operation op, Vertex user) {
        Session session = resume(op);
        session.toggleEdge(Edge.of(user, "reaction", vertex("note", op.note(0))).withLabels(op.label()));
        cookies.put(op.user(), session.token());
    }

    private Session resume(Operation op) {
        return client.session(cookies.getOrDefault(op.user(), oldCookie.get()));
    }

    /** A UUID consists of a hash of the ID followed by the ID itself, as in lianabench. */
    private Vertex vertex(String type, long id) {
        return uuids ? Vertex.of(type, new UUID(id * 0x9e3779b97f4a7c15L, id).toString()) : Vertex.of(type, id);
    }
}
