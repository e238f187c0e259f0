package io.github.lianadb.client;

import com.google.protobuf.Message;
import java.util.List;

/**
 * Implements every {@link WriteOption} as a value for a field of the request. The return type of an option's factory
 * method restricts it to the writes that have this field.
 */
record FieldOption(String field, Object value) implements WriteOption.ReturnCount, WriteOption.WithQuota,
        WriteOption.AsImport, WriteOption.WithCondition, WriteOption.AllowOld, WriteOption.ExpireAt,
        WriteOption.RequestId {
    /** Sets each option in the request, and returns the request. */
    static <B extends Message.Builder> B apply(B request, WriteOption[] options) {
        for (WriteOption option : options) {
            ((FieldOption) option).set(request);
        }
        return request;
    }

    /** Sets the field in the message or, if that lacks the field, in the message's edge or increment. */
    private void set(Message.Builder message) {
        var descriptor = message.getDescriptorForType().findFieldByName(field);
        if (descriptor == null) {
            set(itemOf(message));
        } else if (value instanceof List<?> items) {
            items.forEach(item -> message.addRepeatedField(descriptor, item));
        } else {
            message.setField(descriptor, value);
        }
    }

    private Message.Builder itemOf(Message.Builder request) {
        for (String name : List.of("edge", "increment")) {
            var item = request.getDescriptorForType().findFieldByName(name);
            if (item != null) {
                return request.getFieldBuilder(item);
            }
        }
        throw new ClassCastException("the option " + field + " was cast to the type of another write");
    }
}
