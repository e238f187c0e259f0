package io.github.lianadb.client;

import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import io.github.lianadb.liana.v1.AdminGrpc;
import io.github.lianadb.liana.v1.MethodPolicy;
import io.github.lianadb.liana.v1.PolicyProto;
import io.grpc.MethodDescriptor;
import io.grpc.MethodDescriptor.PrototypeMarshaller;
import io.grpc.protobuf.ProtoMethodDescriptorSupplier;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** Describes a method and the fields that the client fills in or reads. A field is null if the method lacks it. */
record Rpc(MethodDescriptor<Message, Message> method, byte[] path, Message responseType, boolean write,
        FieldDescriptor token, FieldDescriptor consistency, FieldDescriptor writer, FieldDescriptor requestId,
        FieldDescriptor responseToken, FieldDescriptor hint) {
    private static final Map<String, Rpc> KNOWN = new ConcurrentHashMap<>();

    static Rpc of(MethodDescriptor<? extends Message, ? extends Message> method) {
        Rpc rpc = KNOWN.get(method.getFullMethodName());
        return rpc != null ? rpc : KNOWN.computeIfAbsent(method.getFullMethodName(), name -> describe(method));
    }

    /** Reports whether the method is a read of the application API with a single response. */
    boolean hedged() {
        return !write && method.getType() == MethodDescriptor.MethodType.UNARY
                && !AdminGrpc.SERVICE_NAME.equals(method.getServiceName());
    }

    boolean hasRequestId(Message request) {
        return requestId != null && !request.getField(requestId).equals("");
    }

    @SuppressWarnings("unchecked") // The signature of AsyncLiana.start ensures that a request has the method's type.
    private static Rpc describe(MethodDescriptor<? extends Message, ? extends Message> method) {
        var proto = ((ProtoMethodDescriptorSupplier) method.getSchemaDescriptor()).getMethodDescriptor();
        var in = proto.getInputType();
        var out = proto.getOutputType();
        return new Rpc((MethodDescriptor<Message, Message>) method,
                ("/" + method.getFullMethodName()).getBytes(StandardCharsets.US_ASCII),
                (Message) ((PrototypeMarshaller<?>) method.getResponseMarshaller()).getMessagePrototype(),
                proto.getOptions().getExtension(PolicyProto.policy).getRole() != MethodPolicy.Role.READ,
                in.findFieldByName("token"), in.findFieldByName("consistency"), in.findFieldByName("writer"),
                in.findFieldByName("request_id"), out.findFieldByName("token"), out.findFieldByName("hint"));
    }
}
