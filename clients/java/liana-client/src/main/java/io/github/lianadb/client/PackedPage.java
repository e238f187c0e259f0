package io.github.lianadb.client;

import io.github.lianadb.liana.v1.PackedEdges;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Decodes a page of edges that the server has sent by column. An instance decodes its page only once. */
final class PackedPage {
    private final PackedEdges packed;
    private int textIndex; // of the next string's length
    private int textOffset; // of its first byte

    PackedPage(PackedEdges packed) {
        this.packed = packed;
    }

    List<Edge> edges(Vertex owner) {
        return Protos.list(packed.getNeighborIdsCount(), i -> edge(owner, i));
    }

    private Edge edge(Vertex owner, int i) {
        var other = new Vertex(packed.getNeighborType(), Long.toUnsignedString(packed.getNeighborIds(i)));
        Vertex src = packed.getIncoming() ? other : owner;
        Vertex dst = packed.getIncoming() ? owner : other;

        List<String> labels = nextLabels(packed.getLabelCountsCount() == 0 ? 0 : packed.getLabelCounts(i));
        var properties = nextProperties(packed.getPropertyCountsCount() == 0 ? 0 : packed.getPropertyCounts(i));
        long expireAt = packed.getExpireAtCount() == 0 ? 0 : packed.getExpireAt(i);
        return new Edge(src, packed.getType(), dst, Protos.instant(packed.getTimes(i)), labels, properties,
                Protos.instant(expireAt));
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
