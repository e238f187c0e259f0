package io.github.lianadb.client;

import java.time.Instant;

/**
 * The state of a vertex, and the progress of the job that deletes, hides, unhides or clears it.
 *
 * @param startTime when the job started, or null
 * @param total the number of edges that the job had to process when it started
 * @param done the number of edges processed, which exceeds the total if edges arrive while the job runs
 * @param clearing whether the job is deleting the edges of one list, which does not change the state
 * @param caller the API key that started the job, as "NAME (ID)", or "anonymous"
 */
public record VertexJob(Vertex vertex, State state, Instant startTime, long total, long done, boolean clearing,
        String caller) {
    /** A vertex is ACTIVE again after its deletion. The state is UNKNOWN if the call named an edge type. */
    public enum State { ACTIVE, DELETING, HIDING, HIDDEN, UNHIDING, UNKNOWN }

    public boolean running() {
        return clearing || state == State.DELETING || state == State.HIDING || state == State.UNHIDING;
    }

    static VertexJob fromProto(io.github.lianadb.liana.v1.VertexJob job) {
        State state = switch (job.getState()) {
            case VERTEX_ACTIVE -> State.ACTIVE;
            case VERTEX_DELETING -> State.DELETING;
            case VERTEX_HIDING -> State.HIDING;
            case VERTEX_HIDDEN -> State.HIDDEN;
            case VERTEX_UNHIDING -> State.UNHIDING;
            case VERTEX_STATE_UNSPECIFIED, UNRECOGNIZED -> State.UNKNOWN;
        };
        return new VertexJob(Vertex.fromProto(job.getVertex()), state, Protos.instant(job.getStartTime()),
                job.getTotal(), job.getDone(), job.getClearing(), job.getCaller());
    }
}
