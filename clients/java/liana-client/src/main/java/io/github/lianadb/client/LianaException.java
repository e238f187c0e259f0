package io.github.lianadb.client;

import com.google.protobuf.Any;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.rpc.ErrorInfo;
import com.google.rpc.RetryInfo;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.protobuf.StatusProto;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;

/**
 * A call or a batch item failed, and retries did not help. A write that fails with anything other than
 * {@link OutcomeUnknown}, {@link InversePending}, {@link BatchFailed} or {@link VerticesRejected} has changed nothing.
 * For an error without a subclass, such as OVERFLOW, match on {@link #reason}.
 *
 * <p>A unit test can create an error with {@link #of(Code, String)} or {@link #of(Code, String, String, Map)}.
 */
public class LianaException extends RuntimeException {
    static final String OUTCOME_UNKNOWN = "OUTCOME_UNKNOWN";
    static final String INVERSE_PENDING = "INVERSE_PENDING";

    /** The status codes of gRPC. */
    public enum Code {
        OK, CANCELLED, UNKNOWN, INVALID_ARGUMENT, DEADLINE_EXCEEDED, NOT_FOUND, ALREADY_EXISTS, PERMISSION_DENIED,
        RESOURCE_EXHAUSTED, FAILED_PRECONDITION, ABORTED, OUT_OF_RANGE, UNIMPLEMENTED, INTERNAL, UNAVAILABLE,
        DATA_LOSS, UNAUTHENTICATED
    }

    private record Details(Code code, String reason, String text, Map<String, String> metadata, Duration retryAfter)
            implements java.io.Serializable {}

    private final Details details;

    private LianaException(Details details) {
        super(details.reason.isEmpty() ? details.text : details.text + " (" + details.reason + ")");
        this.details = details;
    }

    /** Returns the gRPC status code. It is UNKNOWN for a batch item. */
    public Code code() {
        return details.code;
    }

    /**
     * Returns a stable reason from docs/reference/errors.md, or "" if no server responded. The client adds the reasons
     * TOO_MANY_WAITING_CALLS, BATCH_FAILED and VERTICES_REJECTED.
     */
    public String reason() {
        return details.reason;
    }

    /** Returns details, such as the "field" and "limit" of an invalid argument. */
    public Map<String, String> metadata() {
        return details.metadata;
    }

    /** Returns the delay that the server suggested before a retry, or zero. */
    public Duration retryAfter() {
        return details.retryAfter;
    }

    /** An argument is invalid. The metadata names the "field". */
    public static final class Invalid extends LianaException {
        private Invalid(Details details) {
            super(details);
        }
    }

    /** The edge to get or update does not exist. */
    public static final class NotFound extends LianaException {
        private NotFound(Details details) {
            super(details);
        }
    }

    /** The {@link Quota} of a write is used up. */
    public static final class QuotaExceeded extends LianaException {
        private QuotaExceeded(Details details) {
            super(details);
        }

        /** Returns what remains of the quota. It is less than the cost of the write, and so 0 for an edge. */
        public long remaining() {
            return number("remaining");
        }

        /** Returns when the quota's next period starts. */
        public Instant resetAt() {
            return Protos.instant(number("reset_at"));
        }
    }

    /** A condition of a write does not hold. */
    public static final class ConditionFailed extends LianaException {
        private ConditionFailed(Details details) {
            super(details);
        }
    }

    /** The edge list has reached a limit, such as max_out_degree. */
    public static final class ListFull extends LianaException {
        private ListFull(Details details) {
            super(details);
        }
    }

    /** The edge has no room for another label. */
    public static final class LabelLimit extends LianaException {
        private LabelLimit(Details details) {
            super(details);
        }
    }

    /** The time of the write is older than the conflicts.by_time period of its edge type. */
    public static final class WriteTooOld extends LianaException {
        private WriteTooOld(Details details) {
            super(details);
        }
    }

    /** A vertex is hidden or is being deleted. */
    public static final class VertexInactive extends LianaException {
        private VertexInactive(Details details) {
            super(details);
        }
    }

    /** A job cannot start, because the vertex has a different one. */
    public static final class VertexBusy extends LianaException {
        private VertexBusy(Details details) {
            super(details);
        }
    }

    /** The API key is missing, is invalid or does not permit the call. */
    public static final class Unauthorized extends LianaException {
        private Unauthorized(Details details) {
            super(details);
        }
    }

    /**
     * The cluster was unreachable, overloaded or too slow until the timeout, a shard is down or has stopped, or too
     * many calls were waiting. The call changed nothing. The reason SHARD_STOPPED means that an operator must act.
     */
    public static final class Unavailable extends LianaException {
        private Unavailable(Details details) {
            super(details);
        }
    }

    /** A write may have been applied, or may still be applied. Repeating a toggle or an increment is not safe. */
    public static final class OutcomeUnknown extends LianaException {
        private OutcomeUnknown(Details details) {
            super(details);
        }
    }

    /** An edge write is durable, but the destination's edges and count do not reflect it yet. Do not repeat it. */
    public static final class InversePending extends LianaException {
        private InversePending(Details details) {
            super(details);
        }
    }

    /** Some items of a batch failed. The other items were applied, so do not repeat the whole batch. */
    public static final class BatchFailed extends LianaException {
        private final transient List<ItemResult> results;

        public BatchFailed(String text, List<ItemResult> results) {
            super(new Details(Code.UNKNOWN, "BATCH_FAILED", text, Map.of(), Duration.ZERO));
            this.results = results;
        }

        /** Returns the result or the error of each item, in request order. They are not serialized. */
        public List<ItemResult> results() {
            return results;
        }
    }

    /** Some vertices of a list have a conflicting job, and were skipped. The job runs for the others. */
    public static final class VerticesRejected extends LianaException {
        private final transient VertexJob job;

        public VerticesRejected(String text, VertexJob job) {
            super(new Details(Code.UNKNOWN, "VERTICES_REJECTED", text, Map.of(), Duration.ZERO));
            this.job = job;
        }

        /** Returns the job that has started. See {@link VertexJob#rejected}. It is not serialized. */
        public VertexJob job() {
            return job;
        }
    }

    /** A resume token is from another cluster, for example after a restore. */
    public static final class WrongCluster extends LianaException {
        private WrongCluster(Details details) {
            super(details);
        }
    }

    /** A watch cannot resume, because the change log no longer has its changes. */
    public static final class ChangesTrimmed extends LianaException {
        private ChangesTrimmed(Details details) {
            super(details);
        }
    }

    private static LianaException of(Details d) {
        return switch (d.reason) {
            case OUTCOME_UNKNOWN -> new OutcomeUnknown(d);
            case INVERSE_PENDING -> new InversePending(d);
            case "INVALID_FIELD" -> new Invalid(d);
            case "EDGE_NOT_FOUND" -> new NotFound(d);
            case "QUOTA_EXCEEDED" -> new QuotaExceeded(d);
            case "CONDITION_FAILED" -> new ConditionFailed(d);
            case "LIST_FULL", "DEGREE_LIMIT_EXCEEDED" -> new ListFull(d);
            case "LABEL_LIMIT_EXCEEDED" -> new LabelLimit(d);
            case "WRITE_TOO_OLD" -> new WriteTooOld(d);
            case "VERTEX_HIDDEN", "VERTEX_DELETING" -> new VertexInactive(d);
            case "VERTEX_BUSY" -> new VertexBusy(d);
            case "WRONG_CLUSTER" -> new WrongCluster(d);
            case "CHANGES_TRIMMED" -> new ChangesTrimmed(d);
            case "DEADLINE_EXCEEDED", "SHARD_STOPPED" -> new Unavailable(d); // A batch item has no code.
            default -> switch (d.code) {
                case INVALID_ARGUMENT -> new Invalid(d);
                case UNAUTHENTICATED, PERMISSION_DENIED -> new Unauthorized(d);
                case UNAVAILABLE, DEADLINE_EXCEEDED -> new Unavailable(d);
                default -> "true".equals(d.metadata.get("retryable")) ? new Unavailable(d) : new LianaException(d);
            };
        };
    }

    /**
     * Returns the subclass that the client throws for an error of docs/reference/errors.md. For example, the reason
     * QUOTA_EXCEEDED gives a {@link QuotaExceeded}, whose metadata has "remaining", and "reset_at" in microseconds
     * since the Unix epoch. {@link BatchFailed} and {@link VerticesRejected} have constructors instead.
     */
    public static LianaException of(Code code, String reason, String text, Map<String, String> metadata) {
        return of(new Details(code, reason, text, Map.copyOf(metadata), Duration.ZERO));
    }

    /** Returns an error without a reason. The code UNAVAILABLE gives the {@link Unavailable} of an outage. */
    public static LianaException of(Code code, String text) {
        return of(code, "", text, Map.of());
    }

    static LianaException undecodable(String cause) {
        return of(Code.INTERNAL, "cannot decode the response: " + cause);
    }

    static LianaException invalid(String field, String text) {
        return of(Code.INVALID_ARGUMENT, "INVALID_FIELD", field + ": " + text, Map.of("field", field));
    }

    /** Converts an exception from starting a gRPC call. */
    static LianaException internal(RuntimeException cause) {
        LianaException e = of(Code.INTERNAL, "cannot send the call: " + cause);
        e.initCause(cause);
        return e;
    }

    /** Converts the status of a gRPC call. */
    static LianaException of(Status status, Metadata trailers) {
        com.google.rpc.Status proto;
        try {
            proto = StatusProto.fromStatusAndTrailers(status, trailers);
        } catch (IllegalArgumentException malformed) {
            proto = StatusProto.fromStatusAndTrailers(status, null);
        }
        if (proto.getDetailsCount() > 0) {
            return of(proto);
        }

        String text = status.getDescription() == null ? status.getCode().toString() : status.getDescription();
        if (text.startsWith("grpc: received message larger than max")) {
            return invalid("request", "is too large; send fewer items or shorter values: " + text);
        }

        // gRPC reports a broken connection or a reset stream with any of these codes.
        Code code = switch (status.getCode()) {
            case UNKNOWN, INTERNAL, CANCELLED -> Code.UNAVAILABLE;
            default -> Code.valueOf(status.getCode().name());
        };
        LianaException e = of(code, status.getCause() == null ? text : text + ": " + status.getCause());
        e.initCause(status.getCause());
        return e;
    }

    static LianaException of(com.google.rpc.Status status) {
        ErrorInfo info = ErrorInfo.getDefaultInstance();
        Duration retryAfter = Duration.ZERO;
        try {
            for (Any detail : status.getDetailsList()) {
                if (detail.is(ErrorInfo.class)) {
                    info = detail.unpack(ErrorInfo.class);
                } else if (detail.is(RetryInfo.class)) {
                    var delay = detail.unpack(RetryInfo.class).getRetryDelay();
                    retryAfter = Duration.ofSeconds(delay.getSeconds(), delay.getNanos());
                }
            }
        } catch (InvalidProtocolBufferException e) {
            return of(Code.INTERNAL, "cannot decode the details of the error: " + status.getMessage());
        }

        Code code = Code.valueOf(Status.fromCodeValue(status.getCode()).getCode().name());
        Map<String, String> metadata = Map.copyOf(info.getMetadataMap());
        return of(new Details(code, info.getReason(), status.getMessage(), metadata, retryAfter));
    }

    /** Returns the message without the reason. */
    String text() {
        return details.text;
    }

    /** Returns a numeric metadata value, or 0 if there is none. */
    long number(String key) {
        String value = metadata().getOrDefault(key, "");
        return value.matches("\\d{1,19}") ? Long.parseUnsignedLong(value) : 0;
    }

    /** Reports whether the same request may succeed soon. The code decides only if the server has not. */
    boolean temporary() {
        String retryable = metadata().get("retryable");
        return retryable == null ? code() == Code.UNAVAILABLE : retryable.equals("true");
    }
}
