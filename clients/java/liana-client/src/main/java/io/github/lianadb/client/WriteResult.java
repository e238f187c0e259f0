package io.github.lianadb.client;

import java.util.Optional;
import java.util.OptionalLong;

/**
 * The result of adding, updating or deleting an edge.
 *
 * @param changed false if the edge was already in the requested state
 * @param created true if the edge is new
 * @param count the destination's new count; it is empty without {@link WriteOption#returnCount}, or if the write
 *     succeeded but the count could not be read in time
 * @param previousLabel the label that the write replaced or found, or ""
 * @param quota what remains of the write's quota, if it has one
 */
public record WriteResult(boolean changed, boolean created, OptionalLong count, String previousLabel,
        Optional<QuotaStatus> quota) {}
