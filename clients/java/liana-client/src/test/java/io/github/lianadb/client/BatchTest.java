package io.github.lianadb.client;

import static io.github.lianadb.liana.v1.Outcome.CHANGED;
import static io.github.lianadb.liana.v1.Outcome.FAILED;
import static io.github.lianadb.liana.v1.Outcome.INVERSE_PENDING;
import static io.github.lianadb.liana.v1.Outcome.OUTCOME_UNKNOWN;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;

import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.liana.v1.BatchIncrByRequest;
import io.github.lianadb.liana.v1.BatchIncrByResponse;
import io.github.lianadb.liana.v1.MutateEdgesRequest;
import io.github.lianadb.liana.v1.MutateEdgesResponse;
import io.github.lianadb.liana.v1.Outcome;
import java.util.List;
import java.util.Map;
import java.util.Optional;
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
    void keepsTheFirstSuccessOfEachIncrement() {
        var request = BatchIncrByRequest.newBuilder();
        request.addIncrementsBuilder();
        request.addIncrementsBuilder();
        Batch batch = Batch.of(request.build());

        for (int failed : List.of(1, 0)) {
            var response = BatchIncrByResponse.newBuilder();
            response.addResultsBuilder().setValue(failed == 0 ? 0 : 5);
            response.addResultsBuilder().setValue(failed == 1 ? 0 : 6);
            response.addErrorsBuilder().setIndex(failed).setReason("NO_LEADER").setRetryable(true);
            batch.record(response.build());
        }

        List<ItemResult> results = Batch.requireSuccess(Batch.results((BatchIncrByResponse) batch.response()));
        assertEquals(List.of(5L, 6L), Protos.map(results, ItemResult::value));
    }

    @Test
    void doesNotRetryAnItemAfterALaterOneOfItsSourceWasApplied() {
        Batch batch = batch("1", "1");
        batch.record(response(FAILED, CHANGED));
        assertNull(batch.retryCause());
        assertEquals(response(FAILED, CHANGED), batch.response());
    }

    @Test
    void keepsTheQuotaOfEachItem() {
        var status = io.github.lianadb.liana.v1.QuotaStatus.newBuilder().setRemaining(2).setResetAt(7).build();
        Batch batch = batch("1", "2", "3");
        batch.record(response(CHANGED, INVERSE_PENDING, FAILED).toBuilder()
                .putQuotas(0, status).putQuotas(1, status).build());
        batch.record(response(FAILED, FAILED, CHANGED));

        List<ItemResult> results = Batch.results((MutateEdgesResponse) batch.response());
        Optional<QuotaStatus> quota = Optional.of(new QuotaStatus(2, Protos.instant(7)));
        assertEquals(List.of(quota, quota, Optional.empty()), Protos.map(results, ItemResult::quota));
        assertEquals(Map.of("remaining", "2", "reset_at", "7"), results.get(1).error().metadata());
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
