package io.github.lianadb.client;

import com.google.protobuf.ByteString;
import io.github.lianadb.liana.v1.GetVerticesRequest;
import io.github.lianadb.liana.v1.GraphGrpc;
import io.github.lianadb.liana.v1.ListTop;
import java.util.ArrayList;
import java.util.List;

/**
 * Selects the data that {@link Liana#getVertices} returns for each vertex. It is immutable, so keep it in a constant.
 *
 * <pre>{@code
 * FeedQuery.builder().count(ListKind.in("like")).viewerEdge("like").metric("views").build()
 * }</pre>
 */
public final class FeedQuery {
    final List<ListKind> counts;
    final List<String> metrics;
    final List<MetricWindow> metricWindows;
    final List<String> viewerEdges;
    final boolean includeDetails;
    final List<ListKind> topLabels;
    final List<ListKind> newestNeighbors;

    // These are the encoded fields that all requests share. They lack the windows, which can depend on the time.
    private final ByteString withViewer;
    private final ByteString withoutViewer;

    private FeedQuery(Builder builder) {
        GetVerticesRequest request = builder.request.setDense(true).build();
        counts = List.copyOf(builder.counts);
        metrics = List.copyOf(request.getMetricsList());
        metricWindows = List.copyOf(builder.metricWindows);
        viewerEdges = List.copyOf(request.getViewerEdgesList());
        includeDetails = request.getIncludeDetails();
        topLabels = List.copyOf(builder.topLabels);
        newestNeighbors = List.copyOf(builder.newestNeighbors);

        withViewer = request.toByteString();
        withoutViewer = request.toBuilder().clearViewerEdges().clearIncludeDetails().build().toByteString();
    }

    /** The viewer may be null. */
    Request toRequest(Vertex viewer, List<Vertex> vertices) {
        var request = GetVerticesRequest.newBuilder().setVertices(Protos.batch(vertices));
        for (MetricWindow window : metricWindows) {
            request.addMetricWindows(window.toProto());
        }
        if (viewer != null) {
            request.setViewer(viewer.toProto());
        }

        Rpc rpc = Rpc.of(GraphGrpc.getGetVerticesMethod());
        return new Request(rpc, request.build(), viewer == null ? withoutViewer : withViewer);
    }

    /** Returns the shape of the response to a request. */
    DensePage.Shape shape(int rows, boolean hasViewer) {
        return new DensePage.Shape(rows, counts.size() + metrics.size() + metricWindows.size(),
                hasViewer ? viewerEdges.size() : 0, topLabels.size(), includeDetails);
    }

    // The following three methods return the column of a value; see DensePage.value.

    int countColumn(ListKind list) {
        return column("count", counts, list);
    }

    int metricColumn(String name) {
        return counts.size() + column("metric", metrics, name);
    }

    int windowColumn(int window) {
        return counts.size() + metrics.size() + window;
    }

    /** Returns the position of a key in one of the query's lists. */
    static int column(String method, List<?> columns, Object key) {
        int column = columns.indexOf(key);
        if (column < 0) {
            throw new IllegalArgumentException("the FeedQuery lacks " + method + "(" + key + "); it has " + columns);
        }
        return column;
    }

    public static Builder builder() {
        return new Builder();
    }

    /** Each method may be called up to 100 times. The {@link FeedItem} method of the same name returns the value. */
    public static final class Builder {
        private final GetVerticesRequest.Builder request = GetVerticesRequest.newBuilder();
        private final List<ListKind> counts = new ArrayList<>();
        private final List<MetricWindow> metricWindows = new ArrayList<>();
        private final List<ListKind> topLabels = new ArrayList<>();
        private final List<ListKind> newestNeighbors = new ArrayList<>();

        private Builder() {}

        public Builder count(ListKind list) {
            counts.add(list);
            request.addCounts(list.toProto());
            return this;
        }

        public Builder metric(String name) {
            request.addMetrics(name);
            return this;
        }

        /** Selects the sum of a window. In a query that you keep, use {@link MetricWindow#last} for recent days. */
        public Builder metricWindow(MetricWindow window) {
            metricWindows.add(window);
            return this;
        }

        /** Looks up the viewer's edge of this type to each vertex, for {@link FeedItem#viewerHas}. */
        public Builder viewerEdge(String edgeType) {
            request.addViewerEdges(edgeType);
            return this;
        }

        /** Also returns the time, labels and properties of the viewer's edges, for {@link FeedItem#viewerEdge}. */
        public Builder includeDetails() {
            request.setIncludeDetails(true);
            return this;
        }

        /** Selects the 1 to 100 most used labels of a list. */
        public Builder topLabels(ListKind list, int limit) {
            topLabels.add(list);
            request.addTopLabels(ListTop.newBuilder().setList(list.toProto()).setLimit(limit));
            return this;
        }

        /** Selects the vertices at the other end of the 1 to 20 newest edges of a list. */
        public Builder newestNeighbors(ListKind list, int limit) {
            newestNeighbors.add(list);
            request.addNewestNeighbors(ListTop.newBuilder().setList(list.toProto()).setLimit(limit));
            return this;
        }

        public FeedQuery build() {
            return new FeedQuery(this);
        }
    }
}
