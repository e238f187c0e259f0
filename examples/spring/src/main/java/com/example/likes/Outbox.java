package com.example.likes;

import static io.github.lianadb.client.WriteOption.requestId;

import io.github.lianadb.client.*;
import java.util.Set;
import java.util.UUID;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;

/**
 * Writes an edge after the caller's transaction has committed, even if the service crashes or Liana is down. The caller
 * must first write or lock the row that the edge stands for, so that the writes of one edge get IDs in commit order.
 */
@Component
class Outbox {
    private static final Logger log = LoggerFactory.getLogger(Outbox.class);

    /** A retry would get the same error, and would block all later rows. */
    private static final Set<String> REJECTIONS =
            Set.of("INVALID_FIELD", "VERTEX_HIDDEN", "VERTEX_DELETING", "DEGREE_LIMIT_EXCEEDED", "LIST_FULL");

    record Row(long id, String requestId, long userId, String edgeType, long noteId, boolean present) {}

    private final Liana liana;
    private final JdbcClient db;

    Outbox(Liana liana, JdbcClient db) {
        this.liana = liana;
        this.db = db;
    }

    @Transactional(propagation = Propagation.MANDATORY)
    public void addEdge(long user, String type, long note) {
        insert(user, type, note, true);
    }

    @Transactional(propagation = Propagation.MANDATORY)
    public void deleteEdge(long user, String type, long note) {
        insert(user, type, note, false);
    }

    private void insert(long user, String type, long note, boolean present) {
        db.sql("INSERT INTO outbox (request_id, user_id, edge_type, note_id, present) VALUES (?, ?, ?, ?, ?)")
                .params(UUID.randomUUID().toString(), user, type, note, present).update();
    }

    /** Sends the committed rows in order. All instances may run it at once, because Liana ignores repeated requests. */
    @Scheduled(fixedDelay = 200)
    public void relay() {
        for (Row row = oldest(); row != null; row = oldest()) {
            try {
                send(row);
                db.sql("DELETE FROM outbox WHERE id = ?").param(row.id()).update();
            } catch (LianaException e) {
                if (!REJECTIONS.contains(e.reason())) {
                    log.warn("The outbox will retry {}: {}", row, e.toString());
                    return; // A later row must not overtake this one.
                }
                log.error("Liana has rejected {}", row, e);
                db.sql("UPDATE outbox SET rejection = ? WHERE id = ?").params(e.reason(), row.id()).update();
            }
        }
    }

    private Row oldest() {
        return db.sql("SELECT * FROM outbox WHERE rejection IS NULL ORDER BY id LIMIT 1")
                .query(Row.class).optional().orElse(null);
    }

    private void send(Row row) {
        var edge = Edge.of(Vertex.of("user", row.userId()), row.edgeType(), Vertex.of("note", row.noteId()));
        try {
            if (row.present()) {
                liana.addEdge(edge, requestId(row.requestId()));
            } else {
                liana.deleteEdge(edge, requestId(row.requestId()));
            }
        } catch (LianaException.InversePending e) {
            log.debug("{} is durable, and the note's list will follow", row);
        }
    }
}
