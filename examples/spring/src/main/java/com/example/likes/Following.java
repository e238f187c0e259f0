package com.example.likes;

import static com.example.likes.LikeController.USER;
import static com.example.likes.LikeController.user;

import io.github.lianadb.client.Edge;
import io.github.lianadb.client.Liana;
import io.github.lianadb.client.ListKind;
import io.github.lianadb.client.Via;
import java.time.Instant;
import java.util.Map;
import org.jspecify.annotations.NullMarked;
import org.springframework.web.bind.annotation.*;

/** Lets users follow authors and read their notes. A note is stored once, and not for each follower. */
@NullMarked
@RestController
class Following {
    record Item(String id, String author, Instant time) {}

    private final Liana liana;

    Following(Liana liana) {
        this.liana = liana;
    }

    @PutMapping("/authors/{id}/follow")
    Map<String, ?> follow(@RequestHeader(USER) long me, @PathVariable long id) {
        return Map.of("changed", liana.addEdge(Edge.of(user(me), "follow", user(id))).changed());
    }

    @DeleteMapping("/authors/{id}/follow")
    Map<String, ?> unfollow(@RequestHeader(USER) long me, @PathVariable long id) {
        return Map.of("changed", liana.deleteEdge(Edge.of(user(me), "follow", user(id))).changed());
    }

    @GetMapping("/me/timeline")
    Map<String, ?> timeline(@RequestHeader(USER) long me, @RequestParam(defaultValue = "") String page) {
        var published = liana.listEdgesVia(user(me).out("published"), Via.of(ListKind.out("follow")), 20, page);
        var notes = published.items().stream().map(e -> new Item(e.dst().id(), e.src().id(), e.time())).toList();
        return Map.of("notes", notes, "next", published.nextPageToken(), "partial", published.limitReached());
    }
}
