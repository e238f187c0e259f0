package io.github.lianadb.client;

import com.google.protobuf.Message;
import io.github.lianadb.liana.v1.Cause;
import io.github.lianadb.liana.v1.Condition;
import io.github.lianadb.liana.v1.EdgeField;
import io.github.lianadb.liana.v1.Wait;
import java.time.Instant;
import java.util.List;

/** An option of a write. A write that does not support one of its options throws {@link LianaException.Invalid}. */
public final class WriteOption {
    private final String field;
    private final Object value;

    private WriteOption(String field, Object value) {
        this.field = field;
        this.value = value;
    }

    /** Also returns the number of edges of this type that point to the destination after the write. */
    public static WriteOption returnCount() {
        return new WriteOption("return_count", true);
    }

    /** Makes an add, a toggle or an increment throw {@link LianaException.QuotaExceeded} if the quota is used up. */
    public static WriteOption quota(Quota quota) {
        return new WriteOption("quota", quota.toProto());
    }

    /** Makes an add replace the time, labels, properties and expiry of an existing edge. */
    public static WriteOption upsert() {
        return new WriteOption("upsert", true);
    }

    /**
     * Makes an update replace only these fields, of which there must be at least one. The others keep their stored
     * values. A named field that the edge leaves unset gets its default, so {@code updateMask(Edge.Field.TIME)} alone
     * moves an edge to the current time.
     */
    public static WriteOption updateMask(Edge.Field... fields) {
        if (fields.length == 0) {
            throw LianaException.invalid("update_mask", "must name a field; omit the option for the populated fields");
        }
        return new WriteOption("update_mask",
                Protos.map(List.of(fields), field -> EdgeField.valueOf(field.name()).getValueDescriptor()));
    }

    /**
     * Marks a write as a copy of existing data. Its changes have the cause {@link Change.Cause#IMPORT}, so listeners
     * can avoid notifying users of them. It applies to a whole batch, to setCounter and to deleteCounter.
     */
    public static WriteOption asImport() {
        return new WriteOption("cause", Cause.IMPORT.getValueDescriptor());
    }

    /**
     * Sets an idempotency key of up to 64 bytes. A write with the same key within 10 minutes returns the original
     * result. The client's own retries need no key, so use it only if your application repeats the call.
     */
    public static WriteOption requestId(String id) {
        return new WriteOption("request_id", id);
    }

    /**
     * Requires that an edge of this type leads from the write's source to its destination. A write may have up to
     * 4 conditions, and throws {@link LianaException.ConditionFailed} unless all hold.
     */
    public static WriteOption ifExists(String edgeType) {
        return condition(Condition.newBuilder().setType(edgeType));
    }

    /** Requires that no edge of this type leads from the write's source to its destination. */
    public static WriteOption unlessExists(String edgeType) {
        return condition(Condition.newBuilder().setType(edgeType).setAbsent(true));
    }

    /** Requires that an edge of this type leads from the write's destination to its source. */
    public static WriteOption ifReverseExists(String edgeType) {
        return condition(Condition.newBuilder().setType(edgeType).setReverse(true));
    }

    /** Requires that no edge of this type leads from the write's destination to its source, such as a block. */
    public static WriteOption unlessReverseExists(String edgeType) {
        return condition(Condition.newBuilder().setType(edgeType).setReverse(true).setAbsent(true));
    }

    private static WriteOption condition(Condition.Builder condition) {
        return new WriteOption("conditions", List.of(condition.build()));
    }

    /** Accepts an edge time in 1970, which usually results from a number in the wrong unit. */
    public static WriteOption allow1970() {
        return new WriteOption("allow1970", true);
    }

    /**
     * Accepts a time that is older than the type's {@code conflicts.by_time}. The write may then undo a delete that
     * the server no longer remembers, so use it only to load history.
     */
    public static WriteOption allowOld() {
        return new WriteOption("allow_old", true);
    }

    /**
     * Stores a receipt of up to 64 bytes with an increment. A later increment of the counter with the same receipt
     * throws {@link LianaException.ConditionFailed}. The receipt expires only if the increment has {@link #expireAt}.
     */
    public static WriteOption receipt(String name) {
        Protos.checkText("receipt", name);
        return new WriteOption("receipt", name);
    }

    /** Returns before the destination's incoming edges and their count reflect the write. */
    public static WriteOption forwardOnly() {
        return new WriteOption("wait", Wait.FORWARD.getValueDescriptor());
    }

    /** Sets the time of a delete, for an edge type with {@code conflicts.by_time}. */
    public static WriteOption deleteAt(Instant time) {
        return new WriteOption("time", Protos.micros("time", time));
    }

    /** Leaves a counter unchanged if the sum would be less than {@code min}. */
    public static WriteOption min(long min) {
        return new WriteOption("min", min);
    }

    /** Leaves a counter unchanged if the sum would be greater than {@code max}. */
    public static WriteOption max(long max) {
        return new WriteOption("max", max);
    }

    /** Sets when a counter expires. An increment applies it only if the counter has no expiry yet. */
    public static WriteOption expireAt(Instant time) {
        return new WriteOption("expire_at", Protos.micros("expire_at", time));
    }

    /** Sets each option in the request or, if that lacks the field, in the request's increment. */
    static <B extends Message.Builder> B apply(B request, WriteOption... options) {
        for (WriteOption option : options) {
            var type = request.getDescriptorForType();
            var increment = type.findFieldByName("increment");
            Message.Builder target = increment != null && type.findFieldByName(option.field) == null
                    ? request.getFieldBuilder(increment) : request;
            var field = target.getDescriptorForType().findFieldByName(option.field);
            if (field == null) {
                throw LianaException.invalid(option.field, "is not an option of " + type.getName() + "; remove it");
            } else if (option.value instanceof List<?> items) {
                items.forEach(item -> target.addRepeatedField(field, item));
            } else {
                target.setField(field, option.value);
            }
        }
        return request;
    }
}
