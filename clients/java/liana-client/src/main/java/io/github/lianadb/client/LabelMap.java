package io.github.lianadb.client;

import java.io.Serial;
import java.io.Serializable;
import java.util.AbstractMap;
import java.util.AbstractSet;
import java.util.Iterator;
import java.util.Map;
import java.util.NoSuchElementException;
import java.util.Set;
import org.jspecify.annotations.NullMarked;

/**
 * An immutable map from labels to their counts, which keeps their order. A feed page has one for each row, and each
 * has only a few entries, so building hash tables would cost more than their lookups save.
 */
@NullMarked
final class LabelMap extends AbstractMap<String, Long> implements Serializable {
    @Serial
    private static final long serialVersionUID = 1;

    private final String[] labels;
    private final long[] counts;

    /** The map takes ownership of the arrays, which have the same length. */
    LabelMap(String[] labels, long[] counts) {
        this.labels = labels;
        this.counts = counts;
    }

    @Override
    public Set<Entry<String, Long>> entrySet() {
        return new AbstractSet<>() {
            @Override
            public int size() {
                return labels.length;
            }

            @Override
            public Iterator<Entry<String, Long>> iterator() {
                return new Entries();
            }
        };
    }

    private final class Entries implements Iterator<Entry<String, Long>> {
        private int next;

        @Override
        public boolean hasNext() {
            return next < labels.length;
        }

        @Override
        public Entry<String, Long> next() {
            if (!hasNext()) {
                throw new NoSuchElementException();
            }

            Entry<String, Long> entry = Map.entry(labels[next], counts[next]);
            next++;
            return entry;
        }
    }
}
