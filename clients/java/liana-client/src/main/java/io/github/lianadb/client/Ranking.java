package io.github.lianadb.client;

import io.github.lianadb.liana.v1.GetRankingResponse;
import java.time.Instant;
import java.util.List;

/**
 * The vertices with the highest counts.
 *
 * @param entries the vertices whose count is positive, by descending count and then by ascending ID
 * @param since the inclusive start of the ranking's window, or null if it has none
 */
public record Ranking(List<RankedVertex> entries, Instant since) {
    static Ranking fromProto(GetRankingResponse r) {
        return new Ranking(
                Protos.map(r.getEntriesList(), e -> new RankedVertex(Vertex.fromProto(e.getVertex()), e.getCount())),
                Protos.instant(r.getSince()));
    }
}
