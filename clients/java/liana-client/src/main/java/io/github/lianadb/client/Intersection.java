package io.github.lianadb.client;

import io.github.lianadb.liana.v1.IntersectManyResult;
import java.util.List;

/**
 * The result of {@link Liana#intersectMany} for one vertex.
 *
 * @param members the matches, newest first by their time in the first list
 * @param more whether a limit was reached, so that {@link Liana#members} may find more
 * @param count the size of the intersection, or 0 without {@link IntersectQuery#withCounts}
 * @param limitReached whether the limit of scanned edges has ended the count, so that the intersection may be larger
 */
public record Intersection(List<Member> members, boolean more, long count, boolean limitReached) {
    /** Creates a result without a count. */
    public Intersection(List<Member> members, boolean more) {
        this(members, more, 0, false);
    }

    static Intersection fromProto(IntersectManyResult result) {
        return new Intersection(Protos.map(result.getMembersList(), Member::fromProto), result.getMore(),
                result.getCount(), result.getLimitReached());
    }
}
