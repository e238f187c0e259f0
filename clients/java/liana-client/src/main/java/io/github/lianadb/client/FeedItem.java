package io.github.lianadb.client;

import io.github.lianadb.liana.v1.GetVerticesResponse;
import io.github.lianadb.liana.v1.ViewerEdgeColumn;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;

/** The data of one vertex of a feed page. Asking for a value that the query lacks throws IllegalArgumentException. */
public final class FeedItem {
    private final FeedQuery query;
    private final GetVerticesResponse page;
    private final List<int[]> detailIndexes; // of each of the page's viewer edge columns
    private final Vertex viewer;
    private final Vertex vertex;
    private final int row;

    private FeedItem(FeedQuery query, GetVerticesResponse page, List<int[]> detailIndexes, Vertex viewer, Vertex vertex,
            int row) {
        this.query = query;
        this.page = page;
        this.detailIndexes = detailIndexes;
        this.viewer = viewer;
        this.vertex = vertex;
        this.row = row;
    }

    /** Returns one item per vertex. The items are views of the page's columns. */
    static List<FeedItem> fromPage(FeedQuery query, GetVerticesResponse page, Vertex viewer, List<Vertex> vertices) {
        var indexes = new ArrayList<int[]>();
        if (query.request.getIncludeDetails()) {
            page.getViewerEdgesList().forEach(column -> indexes.add(detailIndexes(column)));
        }
        return Protos.list(vertices.size(), row -> new FeedItem(query, page, indexes, viewer, vertices.get(row), row));
    }

    /** Returns the position of each row's details. The column has details only for the edges that exist. */
    private static int[] detailIndexes(ViewerEdgeColumn column) {
        int[] indexes = new int[column.getExistsCount()];
        for (int row = 1; row < indexes.length; row++) {
            indexes[row] = indexes[row - 1] + (column.getExists(row - 1) ? 1 : 0);
        }
        return indexes;
    }

    /** Builds an item for a unit test. It has the values that the query selects, which are zero or empty at first. */
    public static Builder builder(FeedQuery query, Vertex vertex) {
        return new Builder(query, vertex);
    }

    public Vertex vertex() {
        return vertex;
    }

    public long count(ListKind list) {
        return page.getCounts(column("count", query.counts, list)).getValues(row);
    }

    public long metric(String name) {
        return page.getMetrics(column("metric", query.request.getMetricsList(), name)).getValues(row);
    }

    public WindowSum metricWindow(MetricWindow window) {
        var sums = page.getMetricWindows(column("metricWindow", query.metricWindows, window));
        return new WindowSum(sums.getValues(row), PeriodRange.fromProto(sums.getRange()), List.of());
    }

    /** Reports whether the viewer has an edge of this type to the vertex. It is false if there is no viewer. */
    public boolean viewerHas(String edgeType) {
        int column = column("viewerEdge", query.request.getViewerEdgesList(), edgeType);
        return viewer != null && page.getViewerEdges(column).getExists(row);
    }

    /** Returns the viewer's edge with its details. The query must have {@link FeedQuery.Builder#includeDetails}. */
    public Optional<Edge> viewerEdge(String edgeType) {
        if (!query.request.getIncludeDetails()) {
            throw new IllegalArgumentException("the FeedQuery has no edge details; add includeDetails() to it");
        } else if (!viewerHas(edgeType)) {
            return Optional.empty();
        }

        int column = query.request.getViewerEdgesList().indexOf(edgeType);
        var details = page.getViewerEdges(column).getDetails(detailIndexes.get(column)[row]);
        return Optional.of(new Edge(viewer, edgeType, vertex, Protos.instant(details.getTime()),
                details.getLabelsList(), details.getPropertiesMap(), Protos.instant(details.getExpireAt())));
    }

    public LabelCounts topLabels(ListKind list) {
        return LabelCounts.fromColumn(page.getTopLabels(column("topLabels", query.topLabels, list)), row);
    }

    public List<Vertex> newestNeighbors(ListKind list) {
        var neighbors = page.getNewestNeighbors(column("newestNeighbors", query.newestNeighbors, list)).getValues(row);
        return Protos.map(neighbors.getVerticesList(), Vertex::fromProto);
    }

    private static int column(String method, List<?> columns, Object key) {
        int column = columns.indexOf(key);
        if (column < 0) {
            throw new IllegalArgumentException("the FeedQuery lacks " + method + "(" + key + "); it has " + columns);
        }
        return column;
    }

    /** Each method sets what the item's method of the same name returns. The query must select that value. */
    public static final class Builder {
        private final FeedQuery query;
        private final Vertex vertex;
        private final GetVerticesResponse.Builder page = GetVerticesResponse.newBuilder(); // It has one row.
        private Vertex viewer;

        private Builder(FeedQuery query, Vertex vertex) {
            this.query = query;
            this.vertex = vertex;

            query.counts.forEach(list -> page.addCountsBuilder().addValues(0));
            query.request.getMetricsList().forEach(name -> page.addMetricsBuilder().addValues(0));
            query.metricWindows.forEach(window -> page.addMetricWindowsBuilder().addValues(0));
            query.request.getViewerEdgesList().forEach(type -> page.addViewerEdgesBuilder().addExists(false));
            query.topLabels.forEach(list -> page.addTopLabelsBuilder().addOffsets(0).addOffsets(0).addOther(0));
            query.newestNeighbors.forEach(list -> page.addNewestNeighborsBuilder().addValuesBuilder());
        }

        public Builder count(ListKind list, long count) {
            page.getCountsBuilder(column("count", query.counts, list)).setValues(0, count);
            return this;
        }

        public Builder metric(String name, long value) {
            page.getMetricsBuilder(column("metric", query.request.getMetricsList(), name)).setValues(0, value);
            return this;
        }

        public Builder metricWindow(MetricWindow window, long value, PeriodRange range) {
            page.getMetricWindowsBuilder(column("metricWindow", query.metricWindows, window))
                    .setValues(0, value).setRange(range.toProto());
            return this;
        }

        /** Adds an edge from the viewer to the item's vertex, which also makes {@link FeedItem#viewerHas} true. */
        public Builder viewerEdge(Edge edge) {
            if (!edge.dst().equals(vertex)) {
                throw new IllegalArgumentException("edge.dst: must be the item " + vertex + ", but is " + edge.dst());
            }
            if (viewer != null && !edge.src().equals(viewer)) {
                throw new IllegalArgumentException("edge.src: must be the viewer " + viewer + ", but is " + edge.src());
            }

            int column = column("viewerEdge", query.request.getViewerEdgesList(), edge.type());
            page.getViewerEdgesBuilder(column).clear().addExists(true).addDetailsBuilder()
                    .setTime(Protos.micros("time", edge.time()))
                    .addAllLabels(edge.labels())
                    .putAllProperties(edge.properties())
                    .setExpireAt(Protos.micros("expire_at", edge.expireAt()));
            viewer = edge.src();
            return this;
        }

        public Builder topLabels(ListKind list, LabelCounts counts) {
            var labels = page.getTopLabelsBuilder(column("topLabels", query.topLabels, list)).clear();
            labels.addOffsets(0).addOffsets(counts.top().size()).addOther(counts.other());
            counts.top().forEach((label, count) ->
                    labels.addLabelIndexes(labels.getLabelsCount()).addLabels(label).addCounts(count));
            return this;
        }

        public Builder newestNeighbors(ListKind list, List<Vertex> neighbors) {
            int column = column("newestNeighbors", query.newestNeighbors, list);
            page.getNewestNeighborsBuilder(column).getValuesBuilder(0).clear()
                    .addAllVertices(Protos.map(neighbors, Vertex::toProto));
            return this;
        }

        public FeedItem build() {
            return fromPage(query, page.build(), viewer, List.of(vertex)).getFirst();
        }
    }
}
