package io.github.lianadb.conformance;

import io.github.lianadb.client.Edge;
import io.github.lianadb.client.EdgeList;
import io.github.lianadb.client.MetricWindow;
import io.github.lianadb.client.PeriodCalendar;
import io.github.lianadb.client.Quota;
import io.github.lianadb.client.Vertex;
import io.github.lianadb.client.WriteOption;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.IntFunction;

/** One line of input. Gson fills in the fields, and those that are absent keep these defaults. */
final class Request {
    long id;
    String op = "";
    String client = "";
    String session = "";
    boolean linearizable;
    long timeoutMs;
    long maxWaitMs;
    Long maxStalenessMs;
    List<String> addrs = List.of();
    String caFile = "";
    String apiKey = "";
    String token = "";
    String src = "";
    String type = "";
    String dst = "";
    List<String> labels = List.of();
    Map<String, String> properties = Map.of();
    List<Edge.Field> updateMask = List.of();
    boolean asImport;
    boolean returnCount;
    QuotaFields quota;
    String vertex = "";
    List<String> vertices = List.of();
    String since;
    String until;
    String time;
    long lastSeconds;
    boolean byPeriod;
    int maxEdges;
    boolean in;
    int pageSize;
    String viewer = "";
    String vertexType = "";
    List<String> ids = List.of();
    String metric = "";
    List<Request> mutations = List.of();
    long delta;
    boolean fromOldest;
    int maxWaitingCalls;
    String traceparent = "";
    String method = "";
    String step = "";
    String timeZone = "";

    record QuotaFields(String name, long limit, long periodSeconds) {}

    static Vertex vertex(String text) {
        String[] parts = text.split(":", 2);
        return Vertex.of(parts[0], parts.length == 2 ? parts[1] : "");
    }

    Edge edge() {
        Edge edge = Edge.of(vertex(src), type, vertex(dst)).withProperties(properties)
                .withTime(time == null ? null : Instant.parse(time));
        return labels == null ? edge : edge.withLabels(labels.toArray(String[]::new));
    }

    EdgeList list() {
        return in ? vertex(vertex).in(type) : vertex(vertex).out(type);
    }

    PeriodCalendar calendar() {
        return PeriodCalendar.of(ChronoUnit.valueOf(step + "S"), ZoneId.of(timeZone));
    }

    MetricWindow window() {
        return new MetricWindow(metric, since == null ? null : Instant.parse(since),
                until == null ? null : Instant.parse(until), lastSeconds == 0 ? null : Duration.ofSeconds(lastSeconds));
    }

    /** Returns the options in an array of the type that the write accepts. */
    <T extends WriteOption> T[] options(IntFunction<T[]> newArray) {
        var options = new ArrayList<WriteOption>();
        if (returnCount) {
            options.add(WriteOption.returnCount());
        }
        if (!updateMask.isEmpty()) {
            options.add(WriteOption.updateMask(updateMask.toArray(Edge.Field[]::new)));
        }
        if (op.equals("incr") && time != null) {
            options.add(WriteOption.time(Instant.parse(time)));
        }
        if (asImport) {
            options.add(WriteOption.asImport());
        }
        if (quota != null) {
            options.add(WriteOption.quota(Quota.of(quota.name, quota.limit, Duration.ofSeconds(quota.periodSeconds))));
        }
        return options.toArray(newArray);
    }
}
