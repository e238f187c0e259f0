package io.github.lianadb.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.lianadb.liana.v1.Consistency;
import io.github.lianadb.liana.v1.CountersGrpc;
import io.github.lianadb.liana.v1.GetVerticesRequest;
import io.github.lianadb.liana.v1.GraphGrpc;
import io.github.lianadb.liana.v1.IncrByRequest;
import io.github.lianadb.liana.v1.IncrByResponse;
import io.github.lianadb.liana.v1.TraverseEnd;
import io.github.lianadb.liana.v1.TraverseResponse;
import io.github.lianadb.liana.v1.VertexBatch;
import io.github.lianadb.liana.v1.WriteHint;
import io.github.lianadb.liana.v1.WriterCall;
import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.NullMarked;
import org.junit.jupiter.api.Test;

/** Compares the client's handling of encoded messages with that of the generated classes. */
@NullMarked
class RequestTest {
    private static final Rpc INCR_BY = Rpc.of(CountersGrpc.getIncrByMethod());

    @Test
    void eachAttemptHasOnlyItsOwnTokenAndWriter() throws IOException {
        var message = IncrByRequest.newBuilder().setIncrement(Increment.of(Counter.of("key"), 3).proto).build();
        var request = new Request(INCR_BY, message);
        assertEquals(message.toByteString(), request.toByteString());

        for (String token : List.of("t".repeat(200), ".")) {
            var writer = WriterCall.newBuilder().setIdLow(1).setSequence(2).setAgeMillis(token.length() - 1).build();
            request.token = token;
            request.writer = writer;

            IncrByRequest expected = message.toBuilder().setToken(token).setWriter(writer).build();
            assertEquals(expected, IncrByRequest.parseFrom(request.toByteString()));
            assertEquals(expected.getSerializedSize(), request.size());
        }
    }

    @Test
    void aRequestIdReplacesTheWriter() {
        assertTrue(new Request(INCR_BY, IncrByRequest.getDefaultInstance()).needsWriter);
        assertFalse(new Request(INCR_BY, IncrByRequest.newBuilder().setRequestId("a").build()).needsWriter);
    }

    @Test
    void aPageHasTheColumnsOfItsQuery() throws IOException {
        var query = FeedQuery.builder().metric("views").viewerEdge("like").includeDetails().build();
        var viewer = Vertex.of("user", 42);
        List<Vertex> notes = List.of(Vertex.of("note", 7));

        var expected = GetVerticesRequest.newBuilder().setDense(true).addMetrics("views")
                .setVertices(VertexBatch.newBuilder().addTypes("note").addPackedIds(7));
        Request anonymous = query.toRequest(null, notes);
        assertEquals(expected.build(), GetVerticesRequest.parseFrom(anonymous.toByteString()));
        assertNull(anonymous.listOwner);

        var consistency = Consistency.newBuilder().setToken("t").build();
        expected.setViewer(viewer.toProto()).addViewerEdges("like").setIncludeDetails(true).setConsistency(consistency);
        Request personal = query.toRequest(viewer, notes);
        personal.consistency = consistency;
        assertEquals(expected.build(), GetVerticesRequest.parseFrom(personal.toByteString()));
        assertEquals(viewer, personal.listOwner);
    }

    @Test
    void aBatchNamesACommonTypeOnce() {
        var number = Vertex.of("note", 7);
        assertEquals(VertexBatch.newBuilder().addTypes("note").addIds("7").addIds("a").build(),
                Protos.batch(List.of(number, Vertex.of("note", "a"))).build());
        assertEquals(VertexBatch.newBuilder().addTypes("note").addTypes("user").addIds("7").addIds("8").build(),
                Protos.batch(List.of(number, Vertex.of("user", 8))).build());
    }

    @Test
    void findsTheTokenAndTheHintOfAResponse() throws IOException {
        var response = IncrByResponse.newBuilder().setValue(-1).setChanged(true);
        assertEquals("", INCR_BY.tokenOf(response.build().toByteString()));
        assertNull(INCR_BY.hintOf(response.build().toByteString()));

        response.setToken("t").setHint(WriteHint.getDefaultInstance()); // The hint names only the first slot.
        assertEquals("t", INCR_BY.tokenOf(response.build().toByteString()));
        assertEquals(response.getHint(), INCR_BY.hintOf(response.build().toByteString()));
    }

    @Test
    void findsTheTokenInTheLastMessageOfATraversal() throws IOException {
        var first = TraverseResponse.newBuilder();
        first.addVerticesBuilder().setDepth(1);
        var last = TraverseResponse.newBuilder().setEnd(TraverseEnd.newBuilder().setToken("t"));

        Rpc traverse = Rpc.of(GraphGrpc.getTraverseMethod());
        assertEquals("t", traverse.tokenOf(first.build().toByteString().concat(last.build().toByteString())));
    }
}
