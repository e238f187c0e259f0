package com.example.likes;

import io.github.lianadb.client.Liana;
import io.github.lianadb.client.Order;
import io.github.lianadb.client.Vertex;
import java.util.List;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.web.bind.annotation.*;

/** Tells the author of a note about each user who likes it, once. */
@RestController
class Notifications {
    private static final Logger log = LoggerFactory.getLogger(Notifications.class);

    /** The fields of an event that the listener needs. docs/changes.md describes all of them. */
    record Event(String kind, String cause, String type, String src, String dst) {}

    record Notification(long id, String user, String note) {}

    private final Liana liana;
    private final JdbcClient db;

    Notifications(Liana liana, JdbcClient db) {
        this.liana = liana; // In a listener, its reads are linearizable, so they find a note that was just published.
        this.db = db;
    }

    @KafkaListener(topics = "${likes.topic}")
    void onEvent(Event event) {
        if ("GAP".equals(event.kind())) {
            log.warn("The sink has skipped changes, so some likes may have no notification");
        }
        if (!"EDGE_ADDED".equals(event.kind()) || !"like".equals(event.type())) {
            return;
        }
        if (!"APPLICATION".equals(event.cause())) {
            return; // An unhide, an import, an undo or a snapshot repeats old likes.
        }
        Vertex user = vertex(event.src());
        Vertex note = vertex(event.dst());
        liana.edges(note.in("published").withOrder(Order.OLDEST_FIRST), 1).stream().findFirst()
                .ifPresent(published -> store(published.src(), user, note));
    }

    private void store(Vertex author, Vertex user, Vertex note) {
        try {
            db.sql("INSERT INTO notification (author_id, user_id, note_id) VALUES (?, ?, ?)")
                    .params(author.id(), user.id(), note.id()).update();
        } catch (DuplicateKeyException e) {
            // Either the event was delivered again, or the user has unliked and liked the note.
            log.debug("The like of {} for {} already has a notification", user, note);
        }
    }

    /** Returns up to 100 notifications, newest first. The last ID of a page selects the next page. */
    @GetMapping("/me/notifications")
    List<Notification> list(@RequestHeader(LikeController.USER) long me,
            @RequestParam(defaultValue = "" + Long.MAX_VALUE) long before) {
        return db.sql("""
                SELECT id, user_id, note_id FROM notification
                WHERE author_id = ? AND id < ? ORDER BY id DESC LIMIT 100""")
                .params(Long.toString(me), before)
                .query((row, i) -> new Notification(row.getLong(1), row.getString(2), row.getString(3))).list();
    }

    private static Vertex vertex(String text) {
        String[] typeAndId = text.split(":", 2);
        return Vertex.of(typeAndId[0], typeAndId[1]);
    }
}
