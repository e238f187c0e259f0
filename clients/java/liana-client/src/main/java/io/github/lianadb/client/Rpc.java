package io.github.lianadb.client;

import com.google.protobuf.ByteString;
import com.google.protobuf.CodedInputStream;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Message;
import com.google.protobuf.Parser;
import com.google.protobuf.UnsafeByteOperations;
import com.google.protobuf.WireFormat;
import io.github.lianadb.liana.v1.AdminGrpc;
import io.github.lianadb.liana.v1.MethodPolicy;
import io.github.lianadb.liana.v1.PolicyProto;
import io.github.lianadb.liana.v1.TraverseEnd;
import io.github.lianadb.liana.v1.TraverseResponse;
import io.github.lianadb.liana.v1.WriteHint;
import io.grpc.MethodDescriptor;
import io.grpc.MethodDescriptor.PrototypeMarshaller;
import io.grpc.protobuf.ProtoMethodDescriptorSupplier;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Describes a method, and the numbers of the fields that the client fills in or reads.
 *
 * @param method sends and receives encoded messages, so that the client can choose the threads that do that work
 * @param hedged whether the method is a read of the application API with a single response
 */
record Rpc(MethodDescriptor<ByteString, ByteString> method, byte[] path, Parser<? extends Message> responseParser,
        boolean write, boolean hedged,
        int tokenField, int consistencyField, int writerField, int requestIdField,
        int responseTokenField, int hintField) {
    /** The number of a field that the method lacks. */
    static final int NO_FIELD = 0;
    private static final Map<String, Rpc> KNOWN = new ConcurrentHashMap<>();

    static Rpc of(MethodDescriptor<? extends Message, ? extends Message> method) {
        Rpc rpc = KNOWN.get(method.getFullMethodName());
        return rpc != null ? rpc : KNOWN.computeIfAbsent(method.getFullMethodName(), name -> describe(method));
    }

    boolean hasRequestId(ByteString request) {
        try {
            return find(request, requestIdField) != null;
        } catch (IOException e) {
            throw new AssertionError("the client has encoded a malformed request", e);
        }
    }

    /** Returns the consistency token of an encoded response. It is empty if there is none. */
    String tokenOf(ByteString response) throws IOException {
        if (responseParser == TraverseResponse.parser()) {
            ByteString end = find(response, TraverseResponse.END_FIELD_NUMBER);
            return end == null ? "" : TraverseEnd.parseFrom(end).getToken();
        }

        ByteString token = find(response, responseTokenField);
        return token == null ? "" : token.toStringUtf8();
    }

    /** Returns the hint of an encoded response, or null. */
    WriteHint hintOf(ByteString response) throws IOException {
        ByteString hint = find(response, hintField);
        return hint == null ? null : WriteHint.parseFrom(hint);
    }

    /** Returns the content of a string or message field, or null. It skips the other fields without decoding them. */
    private static ByteString find(ByteString message, int field) throws IOException {
        if (field == NO_FIELD) {
            return null;
        }

        ByteString found = null;
        CodedInputStream in = message.newCodedInput();
        for (int tag = in.readTag(); tag != 0; tag = in.readTag()) {
            if (WireFormat.getTagFieldNumber(tag) == field
                    && WireFormat.getTagWireType(tag) == WireFormat.WIRETYPE_LENGTH_DELIMITED) {
                found = in.readBytes();
            } else {
                in.skipField(tag);
            }
        }
        return found;
    }

    private static Rpc describe(MethodDescriptor<? extends Message, ? extends Message> method) {
        var proto = ((ProtoMethodDescriptorSupplier) method.getSchemaDescriptor()).getMethodDescriptor();
        var response = (Message) ((PrototypeMarshaller<?>) method.getResponseMarshaller()).getMessagePrototype();
        boolean write = proto.getOptions().getExtension(PolicyProto.policy).getRole() != MethodPolicy.Role.READ;
        boolean hedged = !write && method.getType() == MethodDescriptor.MethodType.UNARY
                && !AdminGrpc.SERVICE_NAME.equals(method.getServiceName());

        Descriptor in = proto.getInputType();
        Descriptor out = proto.getOutputType();
        return new Rpc(method.toBuilder(new BytesMarshaller(), new BytesMarshaller()).build(),
                ("/" + method.getFullMethodName()).getBytes(StandardCharsets.US_ASCII), response.getParserForType(),
                write, hedged,
                number(in, "token"), number(in, "consistency"), number(in, "writer"), number(in, "request_id"),
                number(out, "token"), number(out, "hint"));
    }

    private static int number(Descriptor message, String name) {
        FieldDescriptor field = message.findFieldByName(name);
        return field == null ? NO_FIELD : field.getNumber();
    }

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
