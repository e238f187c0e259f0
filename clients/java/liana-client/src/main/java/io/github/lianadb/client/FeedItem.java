package io.github.lianadb.client;

import io.github.lianadb.liana.v1.GetVerticesResponse;
import java.util.List;
import java.util.Optional;
import java.util.stream.IntStream;

/** The data of one vertex of a feed page. Asking for a value that the query lacks throws IllegalArgumentException. */
public final class FeedItem {
    private final FeedQuery query;
    private final GetVerticesResponse page;
    private final Vertex viewer;
    private final Vertex vertex;
    private final int row;

    FeedItem(FeedQuery query, GetVerticesResponse page, Vertex viewer, Vertex vertex, int row) {
        this.query = query;
        this.page = page;
        this.viewer = viewer;
        this.vertex = vertex;
        this.row = row;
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

        // The column has details only for the edges that exist.
        var column = page.getViewerEdges(query.request.getViewerEdgesList().indexOf(edgeType));
        var details = column.getDetails((int) IntStream.range(0, row).filter(column::getExists).count());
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
}
