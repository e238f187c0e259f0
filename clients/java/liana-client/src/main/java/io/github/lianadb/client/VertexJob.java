package io.github.lianadb.client;

import java.time.Instant;
import java.util.List;

/**
 * The state of a vertex, and the progress of the job that deletes, hides, unhides or clears it.
 *
 * <p>The result of a call for a list describes its vertices together. The start time and the progress cover those with
 * a running job. The state is that of the first such vertex, or else of the first vertex.
 *
 * @param vertex null if the call was for a list
 * @param startTime when the job started, or null
 * @param total the number of edges that the job had to process when it started
 * @param done the number of edges processed, which exceeds the total if edges arrive while the job runs
 * @param clearing whether the job is deleting the edges of one list, which does not change the state
 * @param caller the API key that started the job, as "NAME (ID)", or "anonymous"
 * @param unfinished the vertices of the call's list that have a running job
 * @param rejected the vertices of the call's list that it did not change, because they have a conflicting job
 */
public record VertexJob(Vertex vertex, State state, Instant startTime, long total, long done, boolean clearing,
        String caller, List<Vertex> unfinished, List<Rejection> rejected) {
    /** The result of a call for an empty list. */
    static final VertexJob IDLE = new VertexJob(null, State.UNKNOWN, null, 0, 0, false, "", List.of(), List.of());

    /** A vertex is ACTIVE again after its deletion. The state is UNKNOWN if the call had an edge type or no vertex. */
    public enum State { ACTIVE, DELETING, HIDING, HIDDEN, UNHIDING, UNKNOWN }

    /** The reason is VERTEX_DELETING or VERTEX_BUSY. Repeat the call for the vertex once its job has finished. */
    public record Rejection(Vertex vertex, String reason) {}

    public boolean running() {
        return clearing || state == State.DELETING || state == State.HIDING || state == State.UNHIDING;
    }

    static VertexJob fromProto(io.github.lianadb.liana.v1.VertexJob job) {
        return fromProto(job, List.of());
    }

    /** Converts the response to a call for a list, whose vertices it names by their indexes. */
    static VertexJob fromProto(io.github.lianadb.liana.v1.VertexJob job, List<Vertex> list) {
        State state = switch (job.getState()) {
            case VERTEX_ACTIVE -> State.ACTIVE;
            case VERTEX_DELETING -> State.DELETING;
            case VERTEX_HIDING -> State.HIDING;
            case VERTEX_HIDDEN -> State.HIDDEN;
            case VERTEX_UNHIDING -> State.UNHIDING;
            case VERTEX_STATE_UNSPECIFIED, UNRECOGNIZED -> State.UNKNOWN;
        };

        Vertex vertex = job.hasVertex() ? Vertex.fromProto(job.getVertex()) : null;
        List<Vertex> unfinished = list.isEmpty() ? List.of() : Protos.map(job.getUnfinishedList(), list::get);
        List<Rejection> rejected = list.isEmpty() ? List.of()
                : Protos.map(job.getRejectedList(), r -> new Rejection(list.get(r.getIndex()), r.getReason()));
        return new VertexJob(vertex, state, Protos.instant(job.getStartTime()), job.getTotal(), job.getDone(),
                job.getClearing(), job.getCaller(), unfinished, rejected);
    }
}
