package io.github.lianadb.client;

import io.github.lianadb.liana.v1.WatchResponse;
import java.util.List;

/**
 * One batch of a {@link Watch}.
 *
 * @param changes the changes; it is empty in the first batch and in heartbeats
 * @param resumeToken resumes after this batch; it is "" if the watch cannot resume here
 */
public record ChangeBatch(List<Change> changes, String resumeToken) {
    static ChangeBatch fromProto(WatchResponse r) {
        return new ChangeBatch(Protos.map(r.getChangesList(), Change::fromProto), r.getResumeToken());
    }
}
