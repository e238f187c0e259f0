package io.github.lianadb.client;

import io.github.lianadb.liana.v1.CombineListsResponse;
import java.util.List;

/**
 * One page of a set operation. It may be empty even if more pages follow.
 *
 * @param nextPageToken selects the next page of the same query; it is "" on the last page
 */
public record MemberPage(List<Member> items, String nextPageToken) {
    public boolean hasNext() {
        return !nextPageToken.isEmpty();
    }

    static MemberPage fromProto(CombineListsResponse r) {
        return new MemberPage(Protos.map(r.getMembersList(), Member::fromProto), r.getNextPageToken());
    }

    Page<Member> toPage() {
        return new Page<>(items, nextPageToken);
    }
}
