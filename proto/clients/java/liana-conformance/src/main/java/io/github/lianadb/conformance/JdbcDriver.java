package io.github.lianadb.conformance;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.regex.Pattern;

/**
 * Reads feed pages from PostgreSQL, as the baseline of {@code lianabench clients}.
 *
 * <p>It supports the operations connect, close, feed and bench, for one client and one request at a time. A connect
 * request has a JDBC URL in {@code addrs}, the number of connections in {@code pool}, and the SQL in {@code query}.
 * That query takes the viewer as $1 and the notes as $2. Its rows hold a note's ID, likes, favorites and views. A row
 * with -1 likes marks a note that the viewer likes.
 */
final class JdbcDriver {
    private static final Pattern PARAMETER = Pattern.compile("\\$([12])");

    private record Request(long id, String op, List<String> addrs, int pool, String query, String viewer, long[] ids,
            int callers, long millis, int users, int notes, int page) {}

    private record Page(long[] likes, boolean[] liked, long[] views) {}

    /** The sum of all values keeps the JIT compiler from omitting their reads. */
    private final AtomicLong total = new AtomicLong();

    private HikariDataSource pool;
    private String sql;
    /** For each question mark in the SQL, 1 stands for the viewer and 2 for the notes. */
    private int[] parameters;

    private JdbcDriver() {}

    /** Handles requests until the end of the input. */
    static void run() throws IOException {
        var driver = new JdbcDriver();
        var gson = new Gson();
        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            Request request = gson.fromJson(line, Request.class);
            var response = new HashMap<String, Object>(Map.of("id", request.id));
            try {
                response.putAll(driver.handle(request));
            } catch (Exception e) {
                response.put("error", Map.of("kind", "other", "message", e.toString()));
            }
            System.out.println(gson.toJson(response));
        }
    }

    private Map<String, Object> handle(Request request) throws Exception {
        switch (request.op) {
            case "connect" -> connect(request);
            case "close" -> pool.close();
            case "feed" -> {
                Page page = read(Long.parseLong(request.viewer.split(":")[1]), request.ids);
                return Map.of("counts", strings(page.likes), "exists", page.liked, "metrics", strings(page.views));
            }
            case "bench" -> {
                return bench(request);
            }
            default -> throw new IllegalArgumentException(
                    "the mode jdbc supports connect, close, feed and bench, but not " + request.op);
        }
        return Map.of();
    }

    private static List<String> strings(long[] values) {
        return Arrays.stream(values).mapToObj(Long::toString).toList();
    }

    private void connect(Request request) {
        sql = PARAMETER.matcher(request.query).replaceAll("?");
        parameters = PARAMETER.matcher(request.query).results().mapToInt(m -> Integer.parseInt(m.group(1))).toArray();
        var config = new HikariConfig();
        config.setJdbcUrl(request.addrs.get(0));
        config.setMaximumPoolSize(request.pool);
        // Each connection prepares the query on first use. Later calls take one round trip and use binary values.
        config.addDataSourceProperty("prepareThreshold", "1");
        pool = new HikariDataSource(config);
    }

    private Page read(long viewer, long[] notes) throws SQLException {
        var page = new Page(new long[notes.length], new boolean[notes.length], new long[notes.length]);
        try (Connection connection = pool.getConnection();
                PreparedStatement statement = connection.prepareStatement(sql)) {
            for (int i = 0; i < parameters.length; i++) {
                statement.setObject(i + 1, parameters[i] == 1 ? viewer : notes);
            }

            try (ResultSet rows = statement.executeQuery()) {
                while (rows.next()) {
                    long note = rows.getLong(1);
                    long likes = rows.getLong(2);
                    for (int i = 0; i < notes.length; i++) { // A page can have the same note twice.
                        if (notes[i] == note && likes < 0) {
                            page.liked[i] = true;
                        } else if (notes[i] == note) {
                            page.likes[i] = likes;
                            page.views[i] = rows.getLong(4);
                        }
                    }
                }
            }
        }

        return page;
    }

    private Map<String, Object> bench(Request request) throws Exception {
        long start = System.nanoTime();
        long duration = TimeUnit.MILLISECONDS.toNanos(request.millis);
        Callable<Long> caller = () -> {
            long calls = 0;
            for (; System.nanoTime() - start < duration; calls++) {
                total.addAndGet(readRandomPage(request));
            }
            return calls;
        };

        ExecutorService threads = Executors.newFixedThreadPool(request.callers);
        try {
            long calls = 0;
            for (Future<Long> result : threads.invokeAll(Collections.nCopies(request.callers, caller))) {
                calls += result.get();
            }
            return Map.of("calls", calls, "millis", (System.nanoTime() - start) / 1e6);
        } finally {
            threads.shutdown();
        }
    }

    /** Returns the sum of the page's values. */
    private long readRandomPage(Request request) throws SQLException {
        var random = ThreadLocalRandom.current();
        long[] notes = new long[request.page];
        Arrays.setAll(notes, i -> 1 + random.nextInt(request.notes));
        Page page = read(1 + random.nextInt(request.users), notes);
        long sum = 0;
        for (int i = 0; i < notes.length; i++) {
            sum += page.likes[i] + page.views[i] + (page.liked[i] ? 1 : 0);
        }
        return sum;
    }
}
