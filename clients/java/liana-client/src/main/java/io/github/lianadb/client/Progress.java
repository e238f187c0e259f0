package io.github.lianadb.client;

import io.github.lianadb.client.LianaException.Code;
import java.util.Map;
import java.util.Set;

/** Accumulates the results of all attempts to send a write or one item of a batch. */
final class Progress {
    /** The server remembers these errors for the ID of a write, so every attempt gets the same one. */
    private static final Set<String> STORED = Set.of("QUOTA_EXCEEDED", "DEGREE_LIMIT_EXCEEDED", "EDGE_NOT_FOUND",
            "LABEL_LIMIT_EXCEEDED", "CONDITION_FAILED", "WRITE_TOO_OLD");

    enum Stage { NOT_APPLIED, MAYBE_APPLIED, INVERSE_PENDING, APPLIED }

    Stage stage = Stage.NOT_APPLIED;
    LianaException last;
    private LianaException pending;

    /** Adds the result of an attempt. A null error means success. */
    void record(LianaException e, boolean sent) {
        if (e == null) {
            stage = Stage.APPLIED;
            return;
        } else if (stage == Stage.APPLIED || last != null && STORED.contains(last.reason())) {
            return; // The batch was repeated for other items. No attempt can change this item's result.
        }
        last = e;
        if (e instanceof LianaException.InversePending) {
            stage = Stage.INVERSE_PENDING;
            pending = e;
        } else if (stage == Stage.MAYBE_APPLIED && STORED.contains(e.reason())) {
            stage = Stage.NOT_APPLIED;
        } else if (stage == Stage.NOT_APPLIED && sent && ambiguous(e)) {
            stage = Stage.MAYBE_APPLIED;
        }
    }

    boolean canRetry() {
        return stage != Stage.APPLIED && !"call_expired".equals(last.metadata().get("cause")) && (last.temporary()
                || last instanceof LianaException.OutcomeUnknown || last instanceof LianaException.InversePending);
    }

    /** Returns the error to report for a write that is not known to be fully applied. */
    LianaException error() {
        if (stage == Stage.MAYBE_APPLIED && !(last instanceof LianaException.OutcomeUnknown)) {
            LianaException e = LianaException.of(Code.UNKNOWN, LianaException.OUTCOME_UNKNOWN,
                    "the write may or may not have been applied; last error: " + last.text(), Map.of());
            e.initCause(last);
            return e;
        }
        return stage == Stage.INVERSE_PENDING ? pending : last;
    }

    private static boolean ambiguous(LianaException e) {
        return switch (e.reason()) {
            case LianaException.OUTCOME_UNKNOWN, "CONNECTION_LOST", "INTERNAL", "DEADLINE_EXCEEDED", "CANCELED" -> true;
            case "" -> switch (e.code()) { // The error is from this client, gRPC or a proxy.
                case UNAVAILABLE, UNKNOWN, INTERNAL, DEADLINE_EXCEEDED, CANCELLED -> true;
                default -> false;
            };
            default -> false;
        };
    }
}
