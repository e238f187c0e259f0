package io.github.lianadb.client;

import java.util.OptionalLong;

/**
 * The result of a toggle. {@link WriteResult} describes the count and the previous label.
 *
 * @param exists true if the call added the edge or label, and false if it removed it
 */
public record ToggleResult(boolean exists, OptionalLong count, String previousLabel) {}
