package io.github.lianadb.client;

import java.util.Optional;
import java.util.OptionalLong;

/**
 * The result of a toggle. {@link WriteResult} describes the other components.
 *
 * @param exists true if the call added the edge or label, and false if it removed it
 */
public record ToggleResult(boolean exists, OptionalLong count, String previousLabel, Optional<QuotaStatus> quota) {}
