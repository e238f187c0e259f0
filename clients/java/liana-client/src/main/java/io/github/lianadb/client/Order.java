package io.github.lianadb.client;

/** Sorts edges by their time or by the ID of their other vertex. String IDs do not sort alphabetically. */
public enum Order {
    NEWEST_FIRST, OLDEST_FIRST, ID_ASCENDING, ID_DESCENDING;

    io.github.lianadb.liana.v1.Order toProto() {
        return io.github.lianadb.liana.v1.Order.valueOf(name());
    }
}
