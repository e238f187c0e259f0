package io.github.lianadb.client;

import java.util.Iterator;
import java.util.List;
import java.util.NoSuchElementException;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.function.Function;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/** The items of all pages of a list. Each iteration fetches pages as it needs them, and can throw LianaException. */
public final class Pages<T> implements Iterable<T> {
    private final Function<String, Page<T>> fetch;

    /** {@code fetch} returns the page for a page token, which is "" for the first page. */
    public Pages(Function<String, Page<T>> fetch) {
        this.fetch = fetch;
    }

    public Stream<T> stream() {
        return StreamSupport.stream(Spliterators.spliteratorUnknownSize(iterator(), Spliterator.ORDERED), false);
    }

    @Override
    public Iterator<T> iterator() {
        return new Iterator<>() {
            private Page<T> page;
            private Iterator<T> items = List.<T>of().iterator();

            @Override
            public boolean hasNext() {
                while (!items.hasNext() && (page == null || page.hasNext())) {
                    page = fetch.apply(page == null ? "" : page.nextPageToken());
                    items = page.items().iterator();
                }
                return items.hasNext();
            }

            @Override
            public T next() {
                if (!hasNext()) {
                    throw new NoSuchElementException();
                }
                return items.next();
            }
        };
    }
}
