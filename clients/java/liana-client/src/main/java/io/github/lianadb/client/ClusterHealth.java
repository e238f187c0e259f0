package io.github.lianadb.client;

import io.github.lianadb.liana.v1.Health;
import java.util.List;

/**
 * The health of the cluster, as one node sees it.
 *
 * @param state "healthy", "degraded", "unhealthy" or "unknown"; a degraded cluster still serves all calls
 * @param problems at most 1,000 problems, the most severe first
 */
public record ClusterHealth(String state, List<Problem> problems) {
    /** A reason why the cluster is not healthy. docs/reference/health.md lists the conditions. */
    public record Problem(String condition, String message) {}

    static ClusterHealth fromProto(Health health) {
        return new ClusterHealth(health.getState(),
                Protos.map(health.getProblemsList(), p -> new Problem(p.getCondition(), p.getMessage())));
    }
}
