package io.github.lianadb.spring;

import io.github.lianadb.client.Liana;
import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.LianaException;
import io.github.lianadb.liana.v1.AdminGrpc;
import io.github.lianadb.liana.v1.GetStatusRequest;
import java.time.Duration;
import org.springframework.boot.actuate.health.Health;
import org.springframework.boot.actuate.health.HealthIndicator;

/**
 * Reports the health of the cluster, as "liana status" does. It is UP only if a node has accepted the client's
 * credentials and has confirmed that the cluster is healthy or degraded. A degraded cluster still serves all requests.
 */
public class LianaHealthIndicator implements HealthIndicator {
    private static final int MAX_PROBLEMS = 10;

    private final Liana liana;

    /** Takes the time after which a check gives up and reports DOWN. */
    public LianaHealthIndicator(LianaClient client, Duration timeout) {
        liana = client.withTimeout(timeout);
    }

    @Override
    public Health health() {
        try {
            return of(liana.call(AdminGrpc.getGetStatusMethod(), GetStatusRequest.getDefaultInstance()).getHealth());
        } catch (LianaException e) {
            // A key that is restricted to edge types may not read the status, although the cluster may be healthy.
            var health = e.reason().equals("FORBIDDEN") ? Health.unknown() : Health.down();
            return health.withException(e).build();
        }
    }

    static Health of(io.github.lianadb.liana.v1.Health report) {
        var health = switch (report.getState()) {
            case "healthy", "degraded" -> Health.up();
            case "unhealthy" -> Health.down();
            default -> Health.unknown();
        };
        var problems = report.getProblemsList().stream().limit(MAX_PROBLEMS)
                .map(problem -> problem.getCondition() + ": " + problem.getMessage()).toList();
        return health.withDetail("state", report.getState()).withDetail("problems", problems).build();
    }
}
