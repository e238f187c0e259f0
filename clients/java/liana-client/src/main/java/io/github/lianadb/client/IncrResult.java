package io.github.lianadb.client;

import java.util.Optional;

/**
 * The result of an increment.
 *
 * @param value the value after the call, even if it did not change
 * @param changed false if the sum would have exceeded a bound of the call or the schema
 * @param quota what remains of the increment's quota, if it has one
 */
public record IncrResult(long value, boolean changed, Optional<QuotaStatus> quota) {}
