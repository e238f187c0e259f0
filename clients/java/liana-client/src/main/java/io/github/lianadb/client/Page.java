package io.github.lianadb.client;

import java.util.List;

/**
 * One page of a list. It may hold fewer items than requested, even if more pages follow.
 *
 * @param nextPageToken selects the next page of the same list; it is "" on the last page
 */
public record Page<T>(List<T> items, String nextPageToken) {
    public boolean hasNext() {
        return !nextPageToken.isEmpty();
    }
}
