package io.github.lianadb.client;

/**
 * The result of one item of a batch.
 *
 * @param value for an increment, the counter's value after it; otherwise 0
 * @param error why the item failed, or null if it succeeded
 */
public record ItemResult(boolean changed, long value, LianaException error) {
    public boolean succeeded() {
        return error == null;
    }
}
