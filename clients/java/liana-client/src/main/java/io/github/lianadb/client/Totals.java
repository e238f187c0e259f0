package io.github.lianadb.client;

import io.github.lianadb.liana.v1.GetTotalsResponse;
import java.util.List;

/**
 * The totals of the whole database. A metric whose sum does not fit in a {@code long} is listed in {@code overflowed}
 * instead of {@code metrics}.
 */
public record Totals(List<EdgeTotal> edges, List<MetricTotal> metrics, List<Metric> overflowed) {
    /** The number of edges of a type to the vertices of one type. It omits hidden edges, and counts each edge once. */
    public record EdgeTotal(String type, String dstType, long count) {}

    /** The sum of a metric over all vertices of a type. */
    public record MetricTotal(String vertexType, String metric, long sum) {}

    /** The name of a metric of a vertex type. */
    public record Metric(String vertexType, String metric) {}

    static Totals fromProto(GetTotalsResponse r) {
        return new Totals(
                Protos.map(r.getEdgesList(), t -> new EdgeTotal(t.getType(), t.getDstType(), t.getCount())),
                Protos.map(r.getMetricsList(), t -> new MetricTotal(t.getVertexType(), t.getMetric(), t.getSum())),
                Protos.map(r.getOverflowedList(), t -> new Metric(t.getVertexType(), t.getMetric())));
    }
}
