package io.github.lianadb.client;

import java.time.Instant;
import java.util.List;
import java.util.Map;

/**
 * A committed change of an edge or a counter. A component that does not apply to the kind is null, empty or zero.
 *
 * @param cause why it changed; notify users only of changes with the cause APPLICATION
 * @param edge the edge after the change; a deleted edge has its last time and no other details
 * @param oldTime the previous time of an updated edge
 * @param oldProperties the previous properties of an updated edge
 * @param oldLabels the previous labels of an updated or deleted edge
 * @param value the new value of the counter
 * @param delta the new value minus the previous one
 * @param deleted whether the counter was deleted
 * @param expireAt when the counter expires
 * @param slot the hash slot of the source vertex or the counter, from 0 to 4095
 * @param position a number that increases within a slot; changes of counters can share one
 * @param commitTime when the leader of the shard logged the change
 */
public record Change(Kind kind, Cause cause, Edge edge, Instant oldTime, Map<String, String> oldProperties,
        List<String> oldLabels, Counter counter, long value, long delta, boolean deleted, Instant expireAt,
        int slot, long position, Instant commitTime) {
    /** UNKNOWN stands for a kind of a newer server. */
    public enum Kind { EDGE_ADDED, EDGE_DELETED, EDGE_UPDATED, COUNTER_CHANGED, UNKNOWN }

    /** Why an edge or a counter changed. Only APPLICATION means that a user may just have acted. */
    public enum Cause {
        /** An ordinary write. */
        APPLICATION,
        /** A write that copies existing data. See {@link WriteOption#asImport}. */
        IMPORT,
        /** A write of "liana undo", which brings back deleted data. */
        UNDO,
        /** A vertex was hidden, unhidden or deleted, or a list was cleared. */
        JOB,
        /** The edge reached its expiry. */
        EXPIRY,
        /** The counter is computed from edges. */
        DERIVED,
        /** A check has repaired the edge, and its previous state is unknown. */
        REPAIR,
        /** A sink repeats existing data for a new copy. A watch never reports this cause. */
        SNAPSHOT,
        /** A cause of a newer server. */
        UNKNOWN
    }

    static Change fromProto(io.github.lianadb.liana.v1.Change c) {
        Edge edge = c.hasEdge() ? Edge.fromProto(c.getEdge()) : null;
        Counter counter = c.hasCounter() ? Counter.fromProto(c.getCounter()) : null;
        return new Change(Protos.constant(c.getKind(), Kind.UNKNOWN), Protos.constant(c.getCause(), Cause.UNKNOWN),
                edge, Protos.instant(c.getOldTime()), Map.copyOf(c.getOldPropertiesMap()),
                List.copyOf(c.getOldLabelsList()), counter, c.getValue(), c.getDelta(), c.getDeleted(),
                Protos.instant(c.getExpireAt()), c.getSlot(), c.getPosition(), Protos.instant(c.getCommitTime()));
    }
}
