package io.github.lianadb.client;

import io.github.lianadb.liana.v1.GetVerticesRequest;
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
    final GetVerticesRequest request;
    final List<ListKind> counts;
    final List<MetricWindow> metricWindows; // They are not in the request, because they can depend on the time.
    final List<ListKind> topLabels;
    final List<ListKind> newestNeighbors;

    private FeedQuery(Builder builder) {
        request = builder.request.build();
        counts = List.copyOf(builder.counts);
        metricWindows = List.copyOf(builder.metricWindows);
        topLabels = List.copyOf(builder.topLabels);
        newestNeighbors = List.copyOf(builder.newestNeighbors);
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
