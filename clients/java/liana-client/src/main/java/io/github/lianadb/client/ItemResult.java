package io.github.lianadb.client;

import java.util.Optional;

/**
 * The result of one item of a batch. Only {@link LianaException.BatchFailed#results} has items that failed.
 *
 * @param value for an increment, the counter's value after it; otherwise 0
 * @param previousLabel for a mutation, the label that it replaced or found; otherwise ""
 * @param quota what remains of the item's quota, if it has one; after a failure, it is usually unknown
 * @param error why the item failed, or null if it succeeded
 */
public record ItemResult(boolean changed, long value, String previousLabel, Optional<QuotaStatus> quota,
        LianaException error) {
    public boolean succeeded() {
        return error == null;
    }
}
