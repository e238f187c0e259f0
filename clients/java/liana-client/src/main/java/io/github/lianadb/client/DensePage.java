package io.github.lianadb.client;

import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import io.github.lianadb.liana.v1.EdgeDetails;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.NullMarked;

/**
 * Reads the field GetVerticesResponse.dense in place. The comment of that field describes the format.
 *
 * <p>The constructor checks all sizes, offsets and indexes, so the other methods need no checks. An instance is
 * immutable.
 */
@NullMarked
final class DensePage {
    /**
     * What a reader must know about the request.
     *
     * @param values the number of counts, metrics and metric windows together
     */
    record Shape(int rows, int values, int viewerEdges, int topLabels, boolean details) {}

    /** A column of top labels. The numbers are the positions of its sections. */
    private record Labels(List<String> names, int offsets, int other, int pairs) {}

    private static final int VALUES_START = 1;
    private static final LabelCounts NO_LABELS = new LabelCounts(Map.of(), 0);

    private final ByteString encoded;
    private final ByteBuffer data; // Only the constructor uses its position.
    private final int rows;
    private final int cellBytes;
    private final int edgesStart;
    private final Labels[] labels;
    private final int[] detailsStarts; // of each column

    /** Throws a {@link LianaException} if the page is malformed or has another shape. */
    DensePage(ByteString encoded, Shape shape) {
        this.encoded = encoded;
        data = encoded.asReadOnlyByteBuffer().slice().order(ByteOrder.LITTLE_ENDIAN);
        rows = shape.rows;
        cellBytes = data.get(skip(1, Byte.BYTES));
        check(cellBytes == Integer.BYTES || cellBytes == Long.BYTES);

        skip((long) shape.values * rows, cellBytes);
        edgesStart = skip(shape.viewerEdges, bitmapBytes());

        labels = new Labels[shape.topLabels];
        for (int column = 0; column < labels.length; column++) {
            labels[column] = nextLabels();
        }

        detailsStarts = new int[shape.details ? shape.viewerEdges : 0];
        for (int column = 0; column < detailsStarts.length; column++) {
            detailsStarts[column] = nextDetails(column);
        }
        check(!data.hasRemaining());
    }

    /** Rejects a page unless a condition holds. */
    static void check(boolean valid) {
        if (!valid) {
            throw LianaException.undecodable("the page is malformed or does not match its request");
        }
    }

    /** Passes over some elements, and returns the position of the first one. */
    private int skip(long count, int elementBytes) {
        check(count >= 0 && count <= data.remaining() && count * elementBytes <= data.remaining());
        int start = data.position();
        data.position(start + (int) count * elementBytes);
        return start;
    }

    private Labels nextLabels() {
        List<String> names = nextNames();
        int offsets = skip(rows + 1L, cellBytes);
        int other = skip(rows, cellBytes);
        long pairCount = cell(offsets, rows);
        int pairs = skip(pairCount, 2 * cellBytes);

        check(cell(offsets, 0) == 0);
        for (int row = 0; row < rows; row++) {
            check(cell(offsets, row) <= cell(offsets, row + 1));
        }
        for (int pair = 0; pair < pairCount; pair++) {
            long name = cell(pairs, 2 * pair);
            check(name >= 0 && name < names.size());
        }
        return new Labels(names, offsets, other, pairs);
    }

    private List<String> nextNames() {
        int size = data.getInt(skip(1, Integer.BYTES));
        int at = skip(size, Byte.BYTES);

        var names = new ArrayList<String>();
        while (at < data.position()) {
            int end = at + 1 + Byte.toUnsignedInt(data.get(at));
            check(end <= data.position());
            names.add(encoded.substring(at + 1, end).toStringUtf8());
            at = end;
        }
        return names;
    }

    /** Returns the start of the column's positions. Exactly the rows that have an edge must have details. */
    private int nextDetails(int column) {
        int positions = skip(rows + 1L, Integer.BYTES);
        check(position(positions, 0) == 0);
        for (int row = 0; row < rows; row++) {
            long size = (long) position(positions, row + 1) - position(positions, row);
            check(hasEdge(column, row) ? size >= Long.BYTES : size == 0);
        }

        skip(position(positions, rows), Byte.BYTES);
        return positions;
    }

    private int bitmapBytes() {
        return Math.ceilDiv(rows, Byte.SIZE);
    }

    private long cell(int start, int index) {
        return cellBytes == Long.BYTES ? data.getLong(start + index * Long.BYTES)
                : Integer.toUnsignedLong(data.getInt(start + index * Integer.BYTES));
    }

    private int position(int start, int index) {
        return data.getInt(start + index * Integer.BYTES);
    }

    /** The columns are the counts, followed by the metrics and then the metric windows. */
    long value(int column, int row) {
        return cell(VALUES_START, column * rows + row);
    }

    boolean hasEdge(int column, int row) {
        return (data.get(edgesStart + column * bitmapBytes() + row / Byte.SIZE) & (1 << (row % Byte.SIZE))) != 0;
    }

    /** Returns the details of an edge that exists. Few of them are ever read, so each is decoded only then. */
    EdgeDetails details(int column, int row) {
        int positions = detailsStarts[column];
        int edges = positions + (rows + 1) * Integer.BYTES;
        int start = edges + position(positions, row);
        int end = edges + position(positions, row + 1);
        try {
            return EdgeDetails.newBuilder().mergeFrom(encoded.substring(start + Long.BYTES, end))
                    .setTime(data.getLong(start)).build();
        } catch (InvalidProtocolBufferException e) {
            throw LianaException.undecodable(e.toString());
        }
    }

    LabelCounts topLabels(int column, int row) {
        Labels section = labels[column];
        int first = (int) cell(section.offsets, row);
        int size = (int) cell(section.offsets, row + 1) - first;
        long other = cell(section.other, row);
        if (size == 0 && other == 0) {
            return NO_LABELS;
        }

        String[] names = new String[size];
        long[] counts = new long[size];
        for (int i = 0; i < size; i++) {
            names[i] = section.names.get((int) cell(section.pairs, 2 * (first + i)));
            counts[i] = cell(section.pairs, 2 * (first + i) + 1);
        }
        return new LabelCounts(new LabelMap(names, counts), other);
    }
}
