package io.github.lianadb.client;

import com.google.protobuf.Message;
import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.client.Progress.Stage;
import io.github.lianadb.liana.v1.*;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * Tracks the items of a batch across its attempts. The server deduplicates items by the ID of the call and their
 * index, so a batch is resent whole or not at all.
 */
final class Batch {
    private final Message request;
    private final List<Progress> items;
    private Message merged; // It holds the first successful result of each item, and is null until a response arrives.

    private Batch(Message request, int size) {
        this.request = request;
        items = Protos.list(size, i -> new Progress());
    }

    /** Returns null if the request is not a batch. */
    static Batch of(Message request) {
        return switch (request) {
            case MutateEdgesRequest r -> new Batch(r, r.getMutationsCount());
            case BatchIncrByRequest r -> new Batch(r, r.getIncrementsCount());
            default -> null;
        };
    }

    void record(LianaException e, boolean sent) {
        items.forEach(item -> item.record(e, sent));
    }

    /** Adds a response, and reports whether it has one result per item. */
    boolean record(Message response) {
        List<ItemResult> results =
                response instanceof MutateEdgesResponse r ? results(r) : results((BatchIncrByResponse) response);
        if (results.size() != items.size()) {
            return false;
        }

        // An item that was already applied keeps its earlier result.
        Message.Builder next = response.toBuilder();
        for (int i = 0; i < items.size(); i++) {
            if (items.get(i).stage != Stage.APPLIED) {
                items.get(i).record(results.get(i).error(), true);
            } else if (merged instanceof MutateEdgesResponse old) {
                var edges = (MutateEdgesResponse.Builder) next;
                edges.setOutcomes(i, old.getOutcomes(i));
                if (old.containsQuotas(i)) {
                    edges.putQuotas(i, old.getQuotasOrThrow(i));
                }
            } else {
                ((BatchIncrByResponse.Builder) next).setResults(i, ((BatchIncrByResponse) merged).getResults(i));
            }
        }
        if (merged instanceof MutateEdgesResponse old) {
            ((MutateEdgesResponse.Builder) next).putAllPreviousLabels(old.getPreviousLabelsMap());
        }

        merged = next.build();
        return true;
    }

    /** Returns the error of an item to retry. It is null if there is none, or if a retry could reorder items. */
    LianaException retryCause() {
        if (items.stream().noneMatch(Progress::canRetry)) {
            return null;
        }
        LianaException cause = null;
        var later = new HashMap<Object, Stage>();
        for (int i = items.size() - 1; i >= 0; i--) {
            Progress item = items.get(i);
            Stage furthest = later.merge(orderKey(i), item.stage, (a, b) -> a.compareTo(b) > 0 ? a : b);
            if (item.canRetry()) {
                if (item.stage.compareTo(Stage.INVERSE_PENDING) < 0 && item.stage != furthest) {
                    return null;
                }
                cause = item.last;
            }
        }
        return cause;
    }

    /** Items with equal keys must be applied in order. A mutation need not name its source's type. */
    private Object orderKey(int i) {
        return request instanceof MutateEdgesRequest r ? r.getMutations(i).getSrcId()
                : ((BatchIncrByRequest) request).getIncrements(i).getCounter();
    }

    /** Returns a response that summarizes all attempts, or null if each of them failed as a whole. */
    Message response() {
        if (merged == null) {
            return null;
        }

        Message.Builder response = merged instanceof MutateEdgesResponse r ? r.toBuilder().clearErrors()
                : ((BatchIncrByResponse) merged).toBuilder().clearErrors();
        for (int i = 0; i < items.size(); i++) {
            Stage stage = items.get(i).stage;
            if (stage == Stage.APPLIED) {
                continue;
            }

            LianaException e = items.get(i).error();
            String reason = !e.reason().isEmpty() ? e.reason() : e.code() == Code.CANCELLED ? "CANCELED"
                    : e.code() == Code.DEADLINE_EXCEEDED ? "DEADLINE_EXCEEDED" : "UNREACHABLE";
            var quota = io.github.lianadb.liana.v1.QuotaStatus.newBuilder().setRemaining(e.number("remaining"))
                    .setResetAt(e.number("reset_at")).build();
            var error = ItemError.newBuilder().setIndex(i).setReason(reason).setMessage(e.text())
                    .setRetryable(e.temporary()).setLimit(e.number("limit")).setResetAt(quota.getResetAt());

            if (response instanceof MutateEdgesResponse.Builder r) {
                r.setOutcomes(i, stage == Stage.NOT_APPLIED ? Outcome.FAILED
                        : stage == Stage.MAYBE_APPLIED ? Outcome.OUTCOME_UNKNOWN : Outcome.INVERSE_PENDING);
                r.addErrors(error);
                if (quota.getResetAt() != 0) {
                    r.putQuotas(i, quota);
                }
            } else {
                ((BatchIncrByResponse.Builder) response).addErrors(error).getResultsBuilder(i).setQuota(quota);
            }
        }

        return response.build();
    }

    /** Returns the results if every item has succeeded, and otherwise throws an exception that carries them. */
    static List<ItemResult> requireSuccess(List<ItemResult> results) {
        List<ItemResult> failed = results.stream().filter(result -> !result.succeeded()).toList();
        if (failed.isEmpty()) {
            return results;
        }

        ItemResult first = failed.getFirst();
        throw new LianaException.BatchFailed(failed.size() + " of " + results.size() + " items failed, first item "
                + results.indexOf(first) + ": " + first.error().getMessage(), results);
    }

    static List<ItemResult> results(MutateEdgesResponse response) {
        Map<Integer, ItemError> errors = byIndex(response.getErrorsList());
        return Protos.list(response.getOutcomesCount(), i -> {
            ItemError e = errors.getOrDefault(i, ItemError.getDefaultInstance());
            String reason = switch (response.getOutcomes(i)) {
                case CHANGED, UNCHANGED -> "";
                case FAILED -> e.getReason().isEmpty() ? "UNREACHABLE" : e.getReason();
                case INVERSE_PENDING -> LianaException.INVERSE_PENDING;
                default -> LianaException.OUTCOME_UNKNOWN;
            };
            Optional<QuotaStatus> quota =
                    response.containsQuotas(i) ? QuotaStatus.fromProto(response.getQuotasOrThrow(i)) : Optional.empty();
            return new ItemResult(response.getOutcomes(i) == Outcome.CHANGED, 0,
                    response.getPreviousLabelsOrDefault(i, ""), quota, error(reason, e, quota));
        });
    }

    static List<ItemResult> results(BatchIncrByResponse response) {
        Map<Integer, ItemError> errors = byIndex(response.getErrorsList());
        return Protos.list(response.getResultsCount(), i -> {
            IncrementResult result = response.getResults(i);
            ItemError e = errors.getOrDefault(i, ItemError.getDefaultInstance());
            Optional<QuotaStatus> quota = QuotaStatus.fromProto(result.getQuota());
            return new ItemResult(result.getChanged(), result.getValue(), "", quota, error(e.getReason(), e, quota));
        });
    }

    private static Map<Integer, ItemError> byIndex(List<ItemError> errors) {
        var byIndex = new HashMap<Integer, ItemError>();
        errors.forEach(e -> byIndex.put(e.getIndex(), e));
        return byIndex;
    }

    private static LianaException error(String reason, ItemError e, Optional<QuotaStatus> quota) {
        if (reason.isEmpty()) {
            return null;
        }
        var metadata = new HashMap<String, String>();
        if (e.getRetryable() && !reason.equals(LianaException.OUTCOME_UNKNOWN)
                && !reason.equals(LianaException.INVERSE_PENDING)) {
            metadata.put("retryable", "true");
        }
        if (e.getLimit() != 0) {
            metadata.put("limit", Long.toString(e.getLimit()));
        }
        quota.ifPresent(status -> {
            metadata.put("remaining", Long.toString(status.remaining()));
            metadata.put("reset_at", Long.toString(Protos.micros(status.resetAt())));
        });
        if (e.getResetAt() != 0) {
            metadata.put("reset_at", Long.toString(e.getResetAt()));
        }
        return LianaException.of(Code.UNKNOWN, reason, e.getMessage(), Map.copyOf(metadata));
    }
}
