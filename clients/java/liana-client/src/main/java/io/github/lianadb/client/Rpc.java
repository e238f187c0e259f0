package io.github.lianadb.client;

import com.google.protobuf.ByteString;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import com.google.protobuf.UnsafeByteOperations;
import io.github.lianadb.liana.v1.AdminGrpc;
import io.github.lianadb.liana.v1.MethodPolicy;
import io.github.lianadb.liana.v1.PolicyProto;
import io.grpc.MethodDescriptor;
import io.grpc.MethodDescriptor.PrototypeMarshaller;
import io.grpc.protobuf.ProtoMethodDescriptorSupplier;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** Describes a method and the fields that the client fills in or reads. A field is null if the method lacks it. */
record Rpc(MethodDescriptor<Message, Message> method, MethodDescriptor<Message, ByteString> unparsed, byte[] path,
        Message responseType, boolean write,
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
        var parsed = (MethodDescriptor<Message, Message>) method;
        return new Rpc(parsed, parsed.toBuilder(parsed.getRequestMarshaller(), new BytesMarshaller()).build(),
                ("/" + method.getFullMethodName()).getBytes(StandardCharsets.US_ASCII),
                (Message) ((PrototypeMarshaller<?>) method.getResponseMarshaller()).getMessagePrototype(),
                proto.getOptions().getExtension(PolicyProto.policy).getRole() != MethodPolicy.Role.READ,
                in.findFieldByName("token"), in.findFieldByName("consistency"), in.findFieldByName("writer"),
                in.findFieldByName("request_id"), out.findFieldByName("token"), out.findFieldByName("hint"));
    }

    /** Leaves a response encoded, so that the client can choose the thread that parses it. */
    private static final class BytesMarshaller implements MethodDescriptor.Marshaller<ByteString> {
        @Override
        public InputStream stream(ByteString value) {
            return value.newInput();
        }

        @Override
        public ByteString parse(InputStream stream) {
            try {
                return UnsafeByteOperations.unsafeWrap(stream.readAllBytes());
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }
    }
}
