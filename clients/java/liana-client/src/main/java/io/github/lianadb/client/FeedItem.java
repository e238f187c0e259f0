package io.github.lianadb.client;

import static io.github.lianadb.client.FeedQuery.column;

import io.github.lianadb.client.LianaException.Code;
import io.github.lianadb.liana.v1.EdgeDetails;
import io.github.lianadb.liana.v1.GetVerticesResponse;
import io.github.lianadb.liana.v1.NeighborsColumn;
import java.util.List;
import java.util.Optional;

/** The data of one vertex of a feed page. Asking for a value that the query lacks throws IllegalArgumentException. */
public final class FeedItem {
    private final FeedQuery query;
    private final DensePage page;
    private final GetVerticesResponse response; // It has the neighbors, and the ranges of the windows.
    private final Vertex viewer;
    private final Vertex vertex;
    private final int row;

    private FeedItem(FeedQuery query, DensePage page, GetVerticesResponse response, Vertex viewer, Vertex vertex,
            int row) {
        this.query = query;
        this.page = page;
        this.response = response;
        this.viewer = viewer;
        this.vertex = vertex;
        this.row = row;
    }

    /** Checks a response, and returns one item per vertex. The items are views of the page's columns. */
    static List<FeedItem> fromPage(FeedQuery query, GetVerticesResponse response, Vertex viewer,
            List<Vertex> vertices) {
        if (response.getDense().isEmpty()) {
            throw LianaException.of(Code.UNIMPLEMENTED,
                    "the server is too old for the feed pages of this client; upgrade the servers before the clients");
        }

        var page = new DensePage(response.getDense(), query.shape(vertices.size(), viewer != null));
        DensePage.check(response.getMetricWindowsCount() == query.metricWindows.size());
        DensePage.check(response.getNewestNeighborsCount() == query.newestNeighbors.size());
        for (NeighborsColumn neighbors : response.getNewestNeighborsList()) {
            DensePage.check(neighbors.getValuesCount() == vertices.size());
        }

        return Protos.list(vertices.size(), row -> new FeedItem(query, page, response, viewer, vertices.get(row), row));
    }

    /** Builds an item for a unit test. It has the values that the query selects, which are zero or empty at first. */
    public static Builder builder(FeedQuery query, Vertex vertex) {
        return new Builder(query, vertex);
    }

    public Vertex vertex() {
        return vertex;
    }

    public long count(ListKind list) {
        return page.value(query.countColumn(list), row);
    }

    public long metric(String name) {
        return page.value(query.metricColumn(name), row);
    }

    public WindowSum metricWindow(MetricWindow window) {
        int index = column("metricWindow", query.metricWindows, window);
        PeriodRange range = PeriodRange.fromProto(response.getMetricWindows(index).getRange());
        return new WindowSum(page.value(query.windowColumn(index), row), range, List.of());
    }

    /** Reports whether the viewer has an edge of this type to the vertex. It is false if there is no viewer. */
    public boolean viewerHas(String edgeType) {
        int column = column("viewerEdge", query.viewerEdges, edgeType);
        return viewer != null && page.hasEdge(column, row);
    }

    /** Returns the viewer's edge with its details. The query must have {@link FeedQuery.Builder#includeDetails}. */
    public Optional<Edge> viewerEdge(String edgeType) {
        if (!query.includeDetails) {
            throw new IllegalArgumentException("the FeedQuery has no edge details; add includeDetails() to it");
        } else if (!viewerHas(edgeType)) {
            return Optional.empty();
        }

        EdgeDetails details = page.details(query.viewerEdges.indexOf(edgeType), row);
        return Optional.of(new Edge(viewer, edgeType, vertex, Protos.instant(details.getTime()),
                details.getLabelsList(), details.getPropertiesMap(), Protos.instant(details.getExpireAt())));
    }

    public LabelCounts topLabels(ListKind list) {
        return page.topLabels(column("topLabels", query.topLabels, list), row);
    }

    public List<Vertex> newestNeighbors(ListKind list) {
        NeighborsColumn neighbors = response.getNewestNeighbors(column("newestNeighbors", query.newestNeighbors, list));
        return Protos.map(neighbors.getValues(row).getVerticesList(), Vertex::fromProto);
    }

    /** Each method sets what the item's method of the same name returns. The query must select that value. */
    public static final class Builder {
        private final FeedQuery query;
        private final Vertex vertex;
        private final DenseRow row;
        private final GetVerticesResponse.Builder response = GetVerticesResponse.newBuilder();
        private Vertex viewer;

        private Builder(FeedQuery query, Vertex vertex) {
            this.query = query;
            this.vertex = vertex;

            row = new DenseRow(query.shape(1, true));
            query.metricWindows.forEach(window -> response.addMetricWindowsBuilder());
            query.newestNeighbors.forEach(list -> response.addNewestNeighborsBuilder().addValuesBuilder());
        }

        public Builder count(ListKind list, long count) {
            row.values[query.countColumn(list)] = count;
            return this;
        }

        public Builder metric(String name, long value) {
            row.values[query.metricColumn(name)] = value;
            return this;
        }

        public Builder metricWindow(MetricWindow window, long value, PeriodRange range) {
            int index = column("metricWindow", query.metricWindows, window);
            row.values[query.windowColumn(index)] = value;
            response.getMetricWindowsBuilder(index).setRange(range.toProto());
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

            row.edges[column("viewerEdge", query.viewerEdges, edge.type())] = EdgeDetails.newBuilder()
                    .setTime(Protos.micros("time", edge.time()))
                    .addAllLabels(edge.labels())
                    .putAllProperties(edge.properties())
                    .setExpireAt(Protos.micros("expire_at", edge.expireAt()))
                    .build();
            viewer = edge.src();
            return this;
        }

        public Builder topLabels(ListKind list, LabelCounts counts) {
            row.labels[column("topLabels", query.topLabels, list)] = counts;
            return this;
        }

        public Builder newestNeighbors(ListKind list, List<Vertex> neighbors) {
            int column = column("newestNeighbors", query.newestNeighbors, list);
            response.getNewestNeighborsBuilder(column).getValuesBuilder(0).clear()
                    .addAllVertices(Protos.map(neighbors, Vertex::toProto));
            return this;
        }

        public FeedItem build() {
            return new FeedItem(query, row.toPage(), response.build(), viewer, vertex, 0);
        }
    }
}
