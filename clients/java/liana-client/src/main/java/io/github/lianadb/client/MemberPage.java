package io.github.lianadb.client;

import io.github.lianadb.liana.v1.CombineListsResponse;
import java.util.List;

/**
 * One page of a set operation. It may be empty even if more pages follow.
 *
 * @param orderedBy the list whose times determine the order, or NONE for a union
 * @param nextPageToken selects the next page of the same query; it is "" on the last page
 */
public record MemberPage(List<Member> items, Side orderedBy, String nextPageToken) {
    /** An operand of a {@link SetQuery}. */
    public enum Side { A, B, NONE }

    public boolean hasNext() {
        return !nextPageToken.isEmpty();
    }

    static MemberPage fromProto(CombineListsResponse r) {
        Side orderedBy = switch (r.getOrderedBy()) {
            case SET_SIDE_A -> Side.A;
            case SET_SIDE_B -> Side.B;
            default -> Side.NONE;
        };
        return new MemberPage(Protos.map(r.getMembersList(), Member::fromProto), orderedBy, r.getNextPageToken());
    }

    Page<Member> toPage() {
        return new Page<>(items, nextPageToken);
    }
}
