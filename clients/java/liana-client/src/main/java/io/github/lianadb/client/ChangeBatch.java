package io.github.lianadb.client;

import io.github.lianadb.liana.v1.WatchResponse;
import java.util.List;

/**
 * One batch of a {@link Watch}.
 *
 * @param changes the changes; it is empty in the first batch and in heartbeats
 * @param resumeToken the latest point from which a watch can resume; store it once you have processed the changes
 * @param token a consistency token; a session that starts from it, in any process, reads the effects of the changes
 */
public record ChangeBatch(List<Change> changes, String resumeToken, String token) {
    /** Creates a batch without a consistency token, for example in a unit test. */
    public ChangeBatch(List<Change> changes, String resumeToken) {
        this(changes, resumeToken, "");
    }

    static ChangeBatch fromProto(WatchResponse r) {
        return new ChangeBatch(Protos.map(r.getChangesList(), Change::fromProto), r.getResumeToken(), r.getToken());
    }
}
