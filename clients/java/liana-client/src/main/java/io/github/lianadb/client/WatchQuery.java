package io.github.lianadb.client;

import io.github.lianadb.liana.v1.ChangeKind;
import io.github.lianadb.liana.v1.WatchRequest;
import io.github.lianadb.liana.v1.WatchStart;
import java.time.Duration;
import java.time.Instant;
import java.util.List;

/** An immutable query for {@link Liana#watch}. A change must match every filter that is set. */
public final class WatchQuery {
    final WatchRequest request;

    private WatchQuery(WatchRequest.Builder request) {
        this.request = request.build();
    }

    /** Starts after all writes that were acknowledged before the call. */
    public static WatchQuery fromNow() {
        return new WatchQuery(WatchRequest.newBuilder());
    }

    /** Starts at the oldest retained change. */
    public static WatchQuery fromOldest() {
        return new WatchQuery(WatchRequest.newBuilder().setStart(WatchStart.WATCH_START_OLDEST));
    }

    /** Starts after a {@link ChangeBatch#resumeToken} instead, unless the token is null or empty. */
    public WatchQuery resumeAfter(String token) {
        if (token == null || token.isEmpty()) {
            return this;
        }
        return new WatchQuery(request.toBuilder().setResumeToken(token).clearStart().clearCompleteAfter());
    }

    /** Filters by the kind of change. */
    public WatchQuery withKinds(Change.Kind... kinds) {
        Protos.reject(List.of(kinds).contains(Change.Kind.UNKNOWN), "kinds.UNKNOWN", "a watch");
        List<ChangeKind> values = Protos.map(List.of(kinds), kind -> ChangeKind.valueOf(kind.name()));
        return new WatchQuery(request.toBuilder().clearKinds().addAllKinds(values));
    }

    /** Filters by edge type. Changes of counters never match. */
    public WatchQuery withEdgeTypes(String... types) {
        return new WatchQuery(request.toBuilder().clearEdgeTypes().addAllEdgeTypes(List.of(types)));
    }

    /** Filters by the type of either vertex of an edge, or of the vertex of a metric. */
    public WatchQuery withVertexTypes(String... types) {
        return new WatchQuery(request.toBuilder().clearVertexTypes().addAllVertexTypes(List.of(types)));
    }

    /** Filters by either vertex of an edge, or by the vertex of a metric. */
    public WatchQuery withVertex(Vertex vertex) {
        return new WatchQuery(request.toBuilder().setVertex(vertex.toProto()));
    }

    /** Sets the interval between the batches of an idle watch, from 100 ms to 1 minute. The default is 5 s. */
    public WatchQuery withHeartbeat(Duration interval) {
        if (interval.toMillis() < 100 || interval.toMillis() > 60_000) {
            throw LianaException.invalid("heartbeat", "must be 100 ms to 1 minute, but is " + interval);
        }
        return new WatchQuery(request.toBuilder().setHeartbeatMs((int) interval.toMillis()));
    }

    /** Ends the watch once it has returned every change that was acknowledged before it started. */
    public WatchQuery untilCaughtUp() {
        return new WatchQuery(request.toBuilder().setUntilCaughtUp(true));
    }

    /** Makes {@link #fromOldest} fail unless every change that was committed after this time is retained. */
    public WatchQuery completeAfter(Instant time) {
        return new WatchQuery(request.toBuilder().setCompleteAfter(Protos.micros("complete_after", time)));
    }
}
