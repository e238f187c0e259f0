package com.example.likes;

import static com.example.likes.LikeController.USER;

import io.github.lianadb.client.Liana;
import io.github.lianadb.client.Vertex;
import java.util.List;
import java.util.Map;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.*;

/** Stores purchases in the database, and copies them to Liana through the {@link Outbox}. */
@RestController
class Purchases {
    private final Liana liana;
    private final JdbcClient db;
    private final Outbox outbox;

    Purchases(Liana liana, JdbcClient db, Outbox outbox) {
        this.liana = liana;
        this.db = db;
        this.outbox = outbox;
    }

    @PutMapping("/notes/{id}/purchase")
    @Transactional
    public Map<String, ?> buy(@RequestHeader(USER) long me, @PathVariable long id) {
        db.sql("INSERT INTO purchase (user_id, note_id) VALUES (?, ?)").params(me, id).update();
        outbox.addEdge(me, "bought", id);
        return Map.of("changed", true);
    }

    @ExceptionHandler(DuplicateKeyException.class)
    public Map<String, ?> alreadyBought() {
        return Map.of("changed", false);
    }

    @DeleteMapping("/notes/{id}/purchase")
    @Transactional
    public Map<String, ?> refund(@RequestHeader(USER) long me, @PathVariable long id) {
        int deleted = db.sql("DELETE FROM purchase WHERE user_id = ? AND note_id = ?").params(me, id).update();
        if (deleted > 0) {
            outbox.deleteEdge(me, "bought", id);
        }
        return Map.of("changed", deleted > 0);
    }

    /** Returns the 20 newest buyers. */
    @GetMapping("/notes/{id}/buyers")
    public List<String> buyers(@PathVariable long id) {
        var page = liana.listEdges(Vertex.of("note", id).in("bought"), 20, "");
        return page.items().stream().map(edge -> edge.src().id()).toList();
    }
}
