package io.github.lianadb.client;

import java.util.List;

/**
 * The result of {@link Liana#intersectMany} for one vertex.
 *
 * @param members the matches, newest first by their time in the first list
 * @param more whether a limit was reached, so that {@link Liana#members} may find more
 */
public record Intersection(List<Member> members, boolean more) {}
