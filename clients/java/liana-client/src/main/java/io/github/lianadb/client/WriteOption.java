package io.github.lianadb.client;

import io.github.lianadb.liana.v1.Cause;
import io.github.lianadb.liana.v1.Condition;
import io.github.lianadb.liana.v1.EdgeField;
import io.github.lianadb.liana.v1.Wait;
import java.time.Duration;
import java.time.Instant;
import java.util.List;

/**
 * An option of a write. Each write accepts its own subtype, such as {@link ForAddEdge}, so an option that the write
 * does not support does not compile. To share an option among different writes, declare it with {@code var}.
 */
public sealed interface WriteOption {
    /** Also returns the number of edges of this type that point to the destination after the write. */
    static ReturnCount returnCount() {
        return new FieldOption("return_count", true);
    }

    /** Makes an add, a toggle or an increment throw {@link LianaException.QuotaExceeded} if the quota is used up. */
    static WithQuota quota(Quota quota) {
        return new FieldOption("quota", quota.toProto());
    }

    /** Makes an add replace the time, labels, properties and expiry of an existing edge. */
    static ForAddEdge upsert() {
        return new FieldOption("upsert", true);
    }

    /**
     * Makes an update replace only these fields, of which there must be at least one. The others keep their stored
     * values. A named field that the edge leaves unset gets its default, so {@code updateMask(Edge.Field.TIME)} alone
     * moves an edge to the current time.
     */
    static ForUpdateMutation updateMask(Edge.Field... fields) {
        if (fields.length == 0) {
            throw LianaException.invalid("update_mask", "must name a field; omit the option for the populated fields");
        }
        return new FieldOption("update_mask",
                Protos.map(List.of(fields), field -> EdgeField.valueOf(field.name()).getValueDescriptor()));
    }

    /**
     * Marks a write as a copy of existing data. Its changes have the cause {@link Change.Cause#IMPORT}, so listeners
     * can avoid notifying users of them. It applies to a whole batch, to setCounter and to deleteCounter.
     */
    static AsImport asImport() {
        return new FieldOption("cause", Cause.IMPORT.getValueDescriptor());
    }

    /**
     * Sets an idempotency key of up to 64 bytes. A write with the same key within 10 minutes returns the original
     * result. The client's own retries need no key, so use it only if your application repeats the call.
     */
    static RequestId requestId(String id) {
        return new FieldOption("request_id", id);
    }

    /**
     * Requires that an edge of this type leads from the write's source to its destination. A write may have up to
     * 4 conditions, and throws {@link LianaException.ConditionFailed} unless all hold.
     */
    static WithCondition ifExists(String edgeType) {
        return condition(Condition.newBuilder().setType(edgeType));
    }

    /** Requires that no edge of this type leads from the write's source to its destination. */
    static WithCondition unlessExists(String edgeType) {
        return condition(Condition.newBuilder().setType(edgeType).setAbsent(true));
    }

    /** Requires that an edge of this type leads from the write's destination to its source. */
    static WithCondition ifReverseExists(String edgeType) {
        return condition(Condition.newBuilder().setType(edgeType).setReverse(true));
    }

    /** Requires that no edge of this type leads from the write's destination to its source, such as a block. */
    static WithCondition unlessReverseExists(String edgeType) {
        return condition(Condition.newBuilder().setType(edgeType).setReverse(true).setAbsent(true));
    }

    private static WithCondition condition(Condition.Builder condition) {
        return new FieldOption("conditions", List.of(condition.build()));
    }

    /** Accepts an edge time in 1970, which usually results from a number in the wrong unit. */
    static ForEdgeCalls allow1970() {
        return new FieldOption("allow1970", true);
    }

    /**
     * Accepts a time that is older than the type's {@code conflicts.by_time}. The write may then undo a delete that
     * the server no longer remembers, so use it only to load history.
     */
    static AllowOld allowOld() {
        return new FieldOption("allow_old", true);
    }

    /**
     * Stores a receipt of up to 64 bytes with an increment. A later increment of the counter with the same receipt
     * throws {@link LianaException.ConditionFailed}. The receipt is permanent without {@link #receiptTtl}.
     */
    static ForIncrement receipt(String name) {
        Protos.checkText("receipt", name);
        return new FieldOption("receipt", name);
    }

    /**
     * Makes the {@link #receipt} of an increment expire after a positive number of whole seconds, for example to count
     * a visitor once per hour. The counter itself does not expire.
     */
    static ForIncrement receiptTtl(Duration ttl) {
        if (ttl.getSeconds() < 1 || ttl.getNano() != 0) {
            throw LianaException.invalid("receipt_ttl_seconds", "must be a positive whole number, but is " + ttl);
        }
        return new FieldOption("receipt_ttl_seconds", ttl.getSeconds());
    }

    /**
     * Returns before the destination's incoming edges and their count reflect the write. The server therefore rejects
     * it together with {@link #returnCount}. Only the reads of the same session wait for the destination. Other reads
     * can miss the write there, even if they are linearizable.
     */
    static ForEdgeCalls forwardOnly() {
        return new FieldOption("wait", Wait.FORWARD.getValueDescriptor());
    }

    /** Sets the time of a delete in place of that of its edge. It requires a type with {@code conflicts.by_time}. */
    static ForDeleteMutation deleteAt(Instant time) {
        return new FieldOption("time", Protos.micros("time", time));
    }

    /**
     * Sets when the event of an increment happened, which selects its period. The metric must keep periods. If that
     * period is no longer kept, the increment changes only the total.
     */
    static ForIncrement time(Instant time) {
        return new FieldOption("time", Protos.micros("time", time));
    }

    /** Leaves a counter unchanged if the sum would be less than {@code min}. */
    static ForIncrement min(long min) {
        return new FieldOption("min", min);
    }

    /** Leaves a counter unchanged if the sum would be greater than {@code max}. */
    static ForIncrement max(long max) {
        return new FieldOption("max", max);
    }

    /**
     * Sets when an edge or a free-form counter expires. For an edge, it is equivalent to {@link Edge#withExpireAt}. An
     * increment applies it only if it creates the counter. A metric rejects it; see {@link #receiptTtl}.
     */
    static ExpireAt expireAt(Instant time) {
        return new FieldOption("expire_at", Protos.micros("expire_at", time));
    }

    /** An option of {@link Liana#addEdge}. */
    sealed interface ForAddEdge extends WriteOption {}

    /** An option of {@link Liana#deleteEdge}. */
    sealed interface ForDeleteEdge extends WriteOption {}

    /** An option of {@link Liana#updateEdge}. */
    sealed interface ForUpdateEdge extends WriteOption {}

    /** An option of {@link Liana#toggleEdge}. */
    sealed interface ForToggleEdge extends WriteOption {}

    /** An option of {@link Liana#mutateEdges}. */
    sealed interface ForMutateEdges extends WriteOption {}

    /** An option of {@link Liana#incrBy}. */
    sealed interface ForIncrBy extends WriteOption {}

    /** An option of {@link Liana#batchIncrBy}. */
    sealed interface ForBatchIncrBy extends WriteOption {}

    /** An option of {@link Liana#setCounter}. */
    sealed interface ForSetCounter extends WriteOption {}

    /** An option of {@link Liana#deleteCounter}. */
    sealed interface ForDeleteCounter extends WriteOption {}

    /** An option of {@link Mutation#add} and {@link Mutation#upsert}. */
    sealed interface ForAddMutation extends ForAddEdge {}

    /** An option of {@link Mutation#delete}. */
    sealed interface ForDeleteMutation extends ForDeleteEdge {}

    /** An option of {@link Mutation#update}. */
    sealed interface ForUpdateMutation extends ForUpdateEdge {}

    /** An option of {@link Increment#of}. */
    sealed interface ForIncrement extends ForIncrBy {}

    /** An option of every call that writes edges. */
    sealed interface ForEdgeCalls extends ForAddEdge, ForDeleteEdge, ForUpdateEdge, ForToggleEdge, ForMutateEdges {}

    /** The type of {@link #returnCount}. */
    sealed interface ReturnCount extends ForAddEdge, ForDeleteEdge, ForUpdateEdge, ForToggleEdge permits FieldOption {}

    /** The type of {@link #quota}. */
    sealed interface WithQuota extends ForAddMutation, ForToggleEdge, ForIncrement permits FieldOption {}

    /** The type of {@link #asImport}. */
    sealed interface AsImport extends ForMutateEdges, ForBatchIncrBy, ForSetCounter, ForDeleteCounter
            permits FieldOption {}

    /** The type of {@link #ifExists} and the other conditions. */
    sealed interface WithCondition extends ForAddMutation, ForDeleteMutation, ForUpdateMutation, ForToggleEdge
            permits FieldOption {}

    /** The type of {@link #allowOld}. */
    sealed interface AllowOld extends ForAddEdge, ForDeleteEdge, ForMutateEdges permits FieldOption {}

    /** The type of {@link #expireAt}. */
    sealed interface ExpireAt extends ForAddMutation, ForUpdateMutation, ForToggleEdge, ForIncrement, ForSetCounter
            permits FieldOption {}

    /** The type of {@link #requestId}. */
    sealed interface RequestId extends ForEdgeCalls, ForIncrBy, ForBatchIncrBy, ForSetCounter, ForDeleteCounter
            permits FieldOption {}
}
