package io.github.lianadb.client;

/**
 * The result of an increment.
 *
 * @param value the value after the call, even if it did not change
 * @param changed false if the sum would have exceeded a bound of the call or the schema
 */
public record IncrResult(long value, boolean changed) {}
