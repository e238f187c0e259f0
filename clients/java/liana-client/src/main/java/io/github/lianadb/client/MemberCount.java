package io.github.lianadb.client;

/**
 * The size of an intersection or a difference.
 *
 * @param limitReached whether the call reached {@link SetQuery#withMaxEdges}, so that there may be more members
 * @param nextPageToken makes another call count the remaining members; it is "" unless the limit was reached
 */
public record MemberCount(long count, boolean limitReached, String nextPageToken) {}
