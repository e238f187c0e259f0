package io.github.lianadb.client;

import io.github.lianadb.liana.v1.SetMember;
import java.time.Instant;
import java.time.temporal.ChronoUnit;

/**
 * A vertex in the result of a set operation.
 *
 * @param aTime the time of its edge in list A, or null if it is not in that list
 * @param bTime the time of its edge in list B, or null if it is not in that list
 */
public record Member(Vertex vertex, Instant aTime, Instant bTime) {
    static Member fromProto(SetMember m) {
        return new Member(new Vertex(m.getType(), m.getId()),
                m.hasATime() ? Instant.EPOCH.plus(m.getATime(), ChronoUnit.MICROS) : null,
                m.hasBTime() ? Instant.EPOCH.plus(m.getBTime(), ChronoUnit.MICROS) : null);
    }
}
