package io.github.lianadb.client;

import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * The most used labels of an edge list.
 *
 * @param top the number of edges per label, ordered by descending count and then by label
 * @param other the sum of the counts of all other labels
 */
public record LabelCounts(Map<String, Long> top, long other) {
    static LabelCounts fromProto(io.github.lianadb.liana.v1.LabelCounts counts) {
        var top = new LinkedHashMap<String, Long>();
        counts.getTopList().forEach(c -> top.put(c.getLabel(), c.getCount()));
        return new LabelCounts(Collections.unmodifiableMap(top), counts.getOther());
    }
}
