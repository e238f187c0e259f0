package io.github.lianadb.client;

/**
 * The result of a health check of one node.
 *
 * @param address the node's IP address and port, or the configured address if it could not be resolved
 * @param detail why the node is unreachable, or ""
 */
public record NodeHealth(String address, State state, String detail) {
    /** A node that is not serving responds, but is starting, stopping or cut off from its cluster. */
    public enum State { SERVING, NOT_SERVING, UNREACHABLE }

    public boolean serving() {
        return state == State.SERVING;
    }
}
