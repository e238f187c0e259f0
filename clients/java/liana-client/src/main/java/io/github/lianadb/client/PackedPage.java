package io.github.lianadb.client;

import io.github.lianadb.liana.v1.PackedEdges;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.IntUnaryOperator;

/** Decodes a page of edges that the server has sent by column. An instance decodes its page only once. */
final class PackedPage {
    private final PackedEdges packed;
    private int textIndex; // of the next string's length
    private int textOffset; // of its first byte

    /** Throws a {@link LianaException} if the columns do not fit together. The other methods then need no checks. */
    PackedPage(PackedEdges packed) {
        this.packed = packed;
        if (!hasWholeColumns() || !hasWholeText()) {
            throw LianaException.undecodable("the page is malformed");
        }
    }

    private boolean hasWholeColumns() {
        int numbers = packed.getNeighborIdsCount();
        int strings = packed.getNeighborStringIdsCount();
        return numbers + strings == packed.getTimesCount() && isColumn(numbers) && isColumn(strings)
                && isColumn(packed.getExpireAtCount()) && isColumn(packed.getLabelCountsCount())
                && isColumn(packed.getPropertyCountsCount());
    }

    private boolean isColumn(int length) {
        return length == 0 || length == packed.getTimesCount();
    }

    private boolean hasWholeText() {
        long labels = sum(packed.getLabelCountsCount(), packed::getLabelCounts);
        long properties = sum(packed.getPropertyCountsCount(), packed::getPropertyCounts);
        long bytes = sum(packed.getTextLengthsCount(), packed::getTextLengths);
        return labels + 2 * properties == packed.getTextLengthsCount() && bytes == packed.getText().size();
    }

    private static long sum(int length, IntUnaryOperator column) {
        long sum = 0;
        for (int i = 0; i < length; i++) {
            sum += Integer.toUnsignedLong(column.applyAsInt(i));
        }
        return sum;
    }

    List<Edge> edges(Vertex owner) {
        return Protos.list(packed.getTimesCount(), i -> edge(owner, i));
    }

    private Edge edge(Vertex owner, int i) {
        var other = new Vertex(packed.getNeighborType(), neighborId(i));
        Vertex src = packed.getIncoming() ? other : owner;
        Vertex dst = packed.getIncoming() ? owner : other;

        List<String> labels = nextLabels(packed.getLabelCountsCount() == 0 ? 0 : packed.getLabelCounts(i));
        var properties = nextProperties(packed.getPropertyCountsCount() == 0 ? 0 : packed.getPropertyCounts(i));
        long expireAt = packed.getExpireAtCount() == 0 ? 0 : packed.getExpireAt(i);
        return new Edge(src, packed.getType(), dst, Protos.instant(packed.getTimes(i)), labels, properties,
                Protos.instant(expireAt));
    }

    private String neighborId(int i) {
        if (packed.getNeighborIdsCount() == 0) {
            return packed.getNeighborStringIds(i);
        }
        return Long.toUnsignedString(packed.getNeighborIds(i));
    }

    private List<String> nextLabels(int count) {
        if (count == 0) {
            return List.of();
        }
        var labels = new ArrayList<String>();
        for (int i = 0; i < count; i++) {
            labels.add(nextText());
        }
        return labels;
    }

    private Map<String, String> nextProperties(int count) {
        if (count == 0) {
            return Map.of();
        }
        var properties = new HashMap<String, String>();
        for (int i = 0; i < count; i++) {
            properties.put(nextText(), nextText());
        }
        return properties;
    }

    private String nextText() {
        int start = textOffset;
        textOffset += packed.getTextLengths(textIndex++);
        return packed.getText().substring(start, textOffset).toStringUtf8();
    }
}
