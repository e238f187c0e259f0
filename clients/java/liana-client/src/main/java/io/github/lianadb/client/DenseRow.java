package io.github.lianadb.client;

import com.google.protobuf.ByteString;
import io.github.lianadb.liana.v1.EdgeDetails;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Arrays;
import java.util.Map;
import org.jspecify.annotations.NullMarked;
import org.jspecify.annotations.Nullable;

/** Encodes a {@link DensePage} of one row for {@link FeedItem.Builder}. All of its columns are empty at first. */
@NullMarked
final class DenseRow {
    private static final int MAX_LABEL_BYTES = 255;

    final long[] values;
    final @Nullable EdgeDetails[] edges;
    final LabelCounts[] labels;
    private final boolean details;

    DenseRow(DensePage.Shape shape) {
        values = new long[shape.values()];
        edges = new EdgeDetails[shape.viewerEdges()];
        labels = new LabelCounts[shape.topLabels()];
        details = shape.details();
        Arrays.fill(labels, new LabelCounts(Map.of(), 0));
    }

    DensePage toPage() {
        ByteString page = oneByte(Long.BYTES).concat(cells(values));
        for (EdgeDetails edge : edges) {
            page = page.concat(oneByte(edge == null ? 0 : 1));
        }
        for (LabelCounts column : labels) {
            page = page.concat(encodeLabels(column));
        }

        if (details) {
            for (EdgeDetails edge : edges) {
                ByteString row = edge == null ? ByteString.EMPTY
                        : cells(edge.getTime()).concat(edge.toBuilder().clearTime().build().toByteString());
                page = page.concat(fourBytes(0)).concat(fourBytes(row.size())).concat(row);
            }
        }
        return new DensePage(page, new DensePage.Shape(1, values.length, edges.length, labels.length, details));
    }

    private static ByteString encodeLabels(LabelCounts counts) {
        ByteString names = ByteString.EMPTY;
        ByteString pairs = ByteString.EMPTY;
        int index = 0;
        for (Map.Entry<String, Long> label : counts.top().entrySet()) {
            var name = ByteString.copyFromUtf8(label.getKey());
            if (name.size() > MAX_LABEL_BYTES) {
                throw new IllegalArgumentException("topLabels: a label has at most 64 bytes, but one has "
                        + name.size());
            }
            names = names.concat(oneByte(name.size())).concat(name);
            pairs = pairs.concat(cells(index++, label.getValue()));
        }
        return fourBytes(names.size()).concat(names).concat(cells(0, index, counts.other())).concat(pairs);
    }

    private static ByteString oneByte(int value) {
        return ByteString.copyFrom(new byte[] {(byte) value});
    }

    private static ByteString fourBytes(int value) {
        return ByteString.copyFrom(buffer(Integer.BYTES).putInt(0, value));
    }

    private static ByteString cells(long... values) {
        ByteBuffer cells = buffer(values.length * Long.BYTES);
        cells.asLongBuffer().put(values);
        return ByteString.copyFrom(cells);
    }

    private static ByteBuffer buffer(int size) {
        return ByteBuffer.allocate(size).order(ByteOrder.LITTLE_ENDIAN);
    }
}
