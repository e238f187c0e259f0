package io.github.lianadb.client;

import io.github.lianadb.liana.v1.CountEdgesResponse;
import java.time.Instant;
import java.util.List;
import org.jspecify.annotations.NullMarked;

/**
 * The number of edges whose time is in one period.
 *
 * @param since the start of the period, which is inclusive
 * @param until the end of the period, which is exclusive and may be in the future
 */
@NullMarked
public record PeriodCount(Instant since, Instant until, long count) {
    static List<PeriodCount> fromProto(CountEdgesResponse response) {
        return Protos.map(response.getPeriodsList(),
                p -> new PeriodCount(Protos.instant(p.getSince()), Protos.instant(p.getUntil()), p.getCount()));
    }
}
