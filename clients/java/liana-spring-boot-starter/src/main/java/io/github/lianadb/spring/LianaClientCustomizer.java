package io.github.lianadb.spring;

import io.github.lianadb.client.LianaClient;

/** Declare a bean of this type to set what {@link LianaProperties} cannot, such as the callback executor. */
@FunctionalInterface
public interface LianaClientCustomizer {
    /** Runs after the properties have been applied to the builder. */
    void customize(LianaClient.Builder builder);
}
