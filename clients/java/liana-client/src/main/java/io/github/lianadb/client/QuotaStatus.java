package io.github.lianadb.client;

import java.time.Instant;
import java.util.Optional;

/**
 * The state of a {@link Quota} directly after a write.
 *
 * @param remaining the cost that writes may still have in this period; it is never negative
 * @param resetAt when the period ends
 */
public record QuotaStatus(long remaining, Instant resetAt) {
    /** Converts a field of a response. Only an absent one lacks the time of the reset. */
    static Optional<QuotaStatus> fromProto(io.github.lianadb.liana.v1.QuotaStatus status) {
        if (status.getResetAt() == 0) {
            return Optional.empty();
        }
        return Optional.of(new QuotaStatus(status.getRemaining(), Protos.instant(status.getResetAt())));
    }
}
