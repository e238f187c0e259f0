package io.github.lianadb.spring;

import io.github.lianadb.client.Liana;
import io.github.lianadb.client.LianaException;
import java.util.Map;

/**
 * The health of the cluster, as "liana status" reports it. It is UP only if a node has accepted the client's
 * credentials and has confirmed that the cluster is healthy or degraded. A degraded cluster still serves all requests.
 */
record HealthReport(String status, Map<String, ?> details) {
    private static final int MAX_PROBLEMS = 10;

    static HealthReport check(Liana liana) {
        try {
            var health = liana.clusterHealth();
            var problems = health.problems().stream().limit(MAX_PROBLEMS)
                    .map(problem -> problem.condition() + ": " + problem.message()).toList();
            return new HealthReport(statusOf(health.state()), Map.of("state", health.state(), "problems", problems));
        } catch (LianaException e) {
            // A key that is restricted to edge types may not read the status, although the cluster may be healthy.
            String status = e.reason().equals("FORBIDDEN") ? "UNKNOWN" : "DOWN";
            return new HealthReport(status, Map.of("error", e.toString()));
        }
    }

    static String statusOf(String state) {
        return switch (state) {
            case "healthy", "degraded" -> "UP";
            case "unhealthy" -> "DOWN";
            default -> "UNKNOWN";
        };
    }
}
