package com.example.likes;

import static com.example.likes.LikeController.USER;

import io.github.lianadb.client.*;
import java.time.Duration;
import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.Map;
import java.util.Optional;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.web.bind.annotation.*;

/**
 * Moves the likes in the table old_like to Liana, as docs/migration.md describes.
 *
 * <p>No method is transactional. A row must be committed before it is copied, and each read must see the latest
 * commit, so it must not go to a replica either.
 */
@RestController
@RequestMapping("/migrating/notes/{id}")
class DualWrites {
    private static final Logger log = LoggerFactory.getLogger(DualWrites.class);

    /** The modes in their order. Let every instance reach one before you select the next. */
    enum Mode { TABLE, COPY, BOTH, LIANA }

    private final Liana liana;
    private final JdbcClient db;

    @Value("${likes.migration-mode}")
    private Mode mode;

    @Value("${likes.copy-timeout}")
    private Duration copyTimeout;

    DualWrites(Liana liana, JdbcClient db) {
        this.liana = liana;
        this.db = db;
    }

    @PutMapping
    void createNote(@PathVariable long id) {
        try {
            db.sql("INSERT INTO old_note (id) VALUES (?)").param(id).update();
        } catch (DuplicateKeyException e) {
            // The note exists already.
        }
    }

    /** The foreign key deletes the note's rows. Liana cannot see that, so the application deletes the vertex. */
    @DeleteMapping
    void deleteNote(@PathVariable long id) {
        db.sql("DELETE FROM old_note WHERE id = ?").param(id).update();
        writeToLiana("note " + id, () -> liana.withTimeout(copyTimeout).deleteVertex(Vertex.of("note", id)));
    }

    @GetMapping("/like")
    Map<String, ?> liked(@RequestHeader(USER) long me, @PathVariable long id) {
        boolean readsTable = mode == Mode.TABLE || mode == Mode.COPY;
        return Map.of("liked", readsTable ? readRow(me, id).isPresent() : liana.hasEdge(edge(me, id)));
    }

    @PutMapping("/like")
    void like(@RequestHeader(USER) long me, @PathVariable long id) {
        if (mode == Mode.LIANA) {
            liana.addEdge(edge(me, id));
            return;
        }

        try {
            db.sql("INSERT INTO old_like (user_id, note_id) VALUES (?, ?)").params(me, id).update();
        } catch (DuplicateKeyException e) {
            // The row is copied nevertheless, because this request may repeat one whose copy has failed.
        }
        writeToLiana(edge(me, id), () -> copy(me, id));
    }

    @DeleteMapping("/like")
    void unlike(@RequestHeader(USER) long me, @PathVariable long id) {
        if (mode == Mode.LIANA) {
            liana.deleteEdge(edge(me, id));
            return;
        }

        db.sql("DELETE FROM old_like WHERE user_id = ? AND note_id = ?").params(me, id).update();
        writeToLiana(edge(me, id), () -> copy(me, id));
    }

    /** Makes the second write. Its failure fails the request only if users read from Liana. */
    private void writeToLiana(Object item, Runnable write) {
        if (mode == Mode.TABLE) {
            return;
        }

        try {
            write.run();
        } catch (RuntimeException e) {
            if (mode != Mode.COPY) {
                throw e;
            }
            log.warn("Liana may have the wrong state of {} until the next repair: {}", item, e.toString());
        }
    }

    /**
     * Makes an edge equal to its row. Another request may change the row meanwhile, and reach Liana first, so the
     * last step is always a read that finds the row unchanged.
     */
    private void copy(long user, long note) {
        Optional<Instant> copied;
        Optional<Instant> row = readRow(user, note);
        do {
            try {
                if (row.isPresent()) {
                    liana.withTimeout(copyTimeout).addEdge(edge(user, note).withTime(row.get()), WriteOption.upsert());
                } else {
                    liana.withTimeout(copyTimeout).deleteEdge(edge(user, note));
                }
            } catch (LianaException.InversePending e) {
                // The write is durable, and the note's count will follow.
            }
            copied = row;
            row = readRow(user, note);
        } while (!row.equals(copied));
    }

    /** Returns the time of a like in the table. */
    private Optional<Instant> readRow(long user, long note) {
        return db.sql("SELECT created_at FROM old_like WHERE user_id = ? AND note_id = ?").params(user, note)
                .query(OffsetDateTime.class).optional().map(OffsetDateTime::toInstant);
    }

    private static Edge edge(long user, long note) {
        return Edge.of(Vertex.of("user", user), "like", Vertex.of("note", note));
    }
}
