package io.github.lianadb.client;

import io.github.lianadb.liana.v1.ListJobsResponse;
import java.util.List;

/**
 * The running background jobs.
 *
 * @param vertices at most 10,000 vertex jobs
 * @param drop the deletion of the data of dropped types, or null
 */
public record Jobs(List<VertexJob> vertices, List<Backfill> backfills, Drop drop) {
    /** The computation of a new derived metric. {@code done} is a fraction from 0 to 1. */
    public record Backfill(String vertexType, String metric, double done) {}

    /** {@code dropped} describes the first 100 types and metrics, and {@code done} is a fraction from 0 to 1. */
    public record Drop(List<String> dropped, double done) {}

    static Jobs fromProto(ListJobsResponse r) {
        return new Jobs(Protos.map(r.getVerticesList(), VertexJob::fromProto),
                Protos.map(r.getBackfillsList(), b -> new Backfill(b.getVertexType(), b.getMetric(), b.getDone())),
                r.hasDrop() ? new Drop(List.copyOf(r.getDrop().getDroppedList()), r.getDrop().getDone()) : null);
    }
}
