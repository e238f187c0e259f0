package io.github.lianadb.client;

import static io.github.lianadb.liana.v1.Outcome.CHANGED;
import static io.github.lianadb.liana.v1.Outcome.FAILED;
import static io.github.lianadb.liana.v1.Outcome.OUTCOME_UNKNOWN;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;

import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.liana.v1.MutateEdgesRequest;
import io.github.lianadb.liana.v1.MutateEdgesResponse;
import io.github.lianadb.liana.v1.Outcome;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

class BatchTest {
    private static Batch batch(String... sources) {
        var request = MutateEdgesRequest.newBuilder();
        for (String source : sources) {
            request.addMutationsBuilder().setSrcId(source);
        }
        return Batch.of(request.build());
    }

    /** Returns a response in which each failure is retryable. */
    private static MutateEdgesResponse response(Outcome... outcomes) {
        var response = MutateEdgesResponse.newBuilder().addAllOutcomes(List.of(outcomes));
        for (int i = 0; i < outcomes.length; i++) {
            if (outcomes[i] == FAILED) {
                response.addErrorsBuilder().setIndex(i).setReason("NO_LEADER").setRetryable(true);
            }
        }
        return response.build();
    }

    @Test
    void keepsTheFirstSuccessOfEachItem() {
        Batch batch = batch("1", "2");
        batch.record(response(CHANGED, FAILED));
        assertNotNull(batch.retryCause());
        batch.record(response(FAILED, CHANGED));
        assertNull(batch.retryCause());
        assertEquals(response(CHANGED, CHANGED), batch.response());
    }

    @Test
    void doesNotRetryAnItemAfterALaterOneOfItsSourceWasApplied() {
        Batch batch = batch("1", "1");
        batch.record(response(FAILED, CHANGED));
        assertNull(batch.retryCause());
        assertEquals(response(FAILED, CHANGED), batch.response());
    }

    @Test
    void reportsAnUnknownOutcomeAfterALostRetry() {
        Batch batch = batch("1", "2");
        batch.record(response(CHANGED, FAILED));
        batch.record(LianaException.of(Code.UNAVAILABLE, "the connection broke"), true);
        batch.record(LianaException.of(Code.RESOURCE_EXHAUSTED, "RATE_LIMITED", "", Map.of("limit", "5/s")), true);
        assertEquals(List.of(CHANGED, OUTCOME_UNKNOWN), ((MutateEdgesResponse) batch.response()).getOutcomesList());
    }

    @Test
    void rejectsAResponseWithTheWrongNumberOfResults() {
        assertFalse(batch("1", "2").record(response(CHANGED)));
    }
}
