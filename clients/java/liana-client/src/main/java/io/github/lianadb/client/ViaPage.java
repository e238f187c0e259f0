package io.github.lianadb.client;

import io.github.lianadb.liana.v1.ListEdgesResponse;
import java.util.List;
import org.jspecify.annotations.NullMarked;

/**
 * One page of {@link Liana#listEdgesVia}. It may hold fewer edges than requested, even if more pages follow.
 *
 * @param nextPageToken selects the next page of the same query; it is "" on the last page
 * @param limitReached whether the vertex has more neighbors than {@link Via#limit}, so that the page may lack edges
 */
@NullMarked
public record ViaPage(List<Edge> items, String nextPageToken, boolean limitReached) {
    static ViaPage fromProto(ListEdgesResponse page) {
        return new ViaPage(Protos.map(page.getEdgesList(), Edge::fromProto), page.getNextPageToken(),
                page.getViaLimitReached());
    }

    public boolean hasNext() {
        return !nextPageToken.isEmpty();
    }
}
