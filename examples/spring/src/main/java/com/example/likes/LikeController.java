package com.example.likes;

import static io.github.lianadb.client.WriteOption.*;

import io.github.lianadb.client.*;
import java.time.Duration;
import java.util.*;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.web.bind.annotation.*;

/** Responses have IDs as strings, because JavaScript rounds numbers above 2^53. */
@RestController
class LikeController {
    static final String USER = "X-User"; // Replace this header with your authentication.

    private static final ListKind LIKES = ListKind.in("like");
    private static final ListKind FAVORITES = ListKind.in("favorite");
    private static final ListKind REACTIONS = ListKind.in("reaction");
    static final FeedQuery FEED = FeedQuery.builder()
            .count(LIKES).count(FAVORITES).topLabels(REACTIONS, 5).metric("views").metric("claps")
            .viewerEdge("like").viewerEdge("favorite").viewerEdge("reaction").includeDetails().build();

    record Note(String id, long likes, long favorites, long views, long claps, Map<String, Long> reactions,
            boolean liked, boolean favorited, List<String> myReactions) {}

    private final Liana liana; // It uses the session of the current request.

    @Value("${likes.feed-timeout}")
    private Duration feedTimeout;

    LikeController(Liana liana) {
        this.liana = liana;
    }

    @PutMapping("/notes/{id}")
    Map<String, ?> publish(@RequestHeader(USER) long me, @PathVariable long id) {
        return Map.of("changed", liana.addEdge(edge(me, "published", id)).changed());
    }

    @PutMapping("/notes/{id}/like")
    Map<String, ?> like(@RequestHeader(USER) long me, @PathVariable long id) {
        var result = liana.addEdge(edge(me, "like", id), returnCount());
        return Map.of("changed", result.changed(), "likes", result.count());
    }

    @DeleteMapping("/notes/{id}/like")
    Map<String, ?> unlike(@RequestHeader(USER) long me, @PathVariable long id) {
        var result = liana.deleteEdge(edge(me, "like", id), returnCount());
        return Map.of("changed", result.changed(), "likes", result.count());
    }

    @PostMapping("/notes/{id}/favorite")
    Map<String, ?> toggleFavorite(@RequestHeader(USER) long me, @PathVariable long id) {
        var result = liana.toggleEdge(edge(me, "favorite", id), returnCount());
        return Map.of("favorited", result.exists(), "favorites", result.count());
    }

    @PostMapping("/notes/{id}/claps")
    Map<String, ?> clap(@RequestHeader(USER) long me, @PathVariable long id) {
        // The quota belongs to the note's counter, so its name must identify the user.
        var fivePerDay = quota(Quota.perDay("user:" + me, 5));
        return Map.of("claps", liana.incrBy(note(id).metric("claps"), 1, fivePerDay).value());
    }

    @PostMapping("/notes/{id}/views")
    Map<String, ?> view(@PathVariable long id) {
        return Map.of("views", liana.incrBy(note(id).metric("views"), 1).value());
    }

    @PostMapping("/notes/{id}/reactions/{emoji}")
    Map<String, ?> react(@RequestHeader(USER) long me, @PathVariable long id, @PathVariable String emoji) {
        return Map.of("reacted", liana.toggleEdge(edge(me, "reaction", id).withLabels(emoji)).exists());
    }

    @GetMapping("/feed")
    List<?> feed(@RequestHeader(USER) Optional<Long> me, @RequestParam long[] notes) {
        var viewer = me.map(LikeController::user).orElse(null);
        var vertices = Arrays.stream(notes).mapToObj(LikeController::note).toList();
        try {
            return liana.withTimeout(feedTimeout).getVertices(viewer, vertices, FEED).stream().map(n -> new Note(
                    n.vertex().id(), n.count(LIKES), n.count(FAVORITES), n.metric("views"), n.metric("claps"),
                    n.topLabels(REACTIONS).top(), n.viewerHas("like"), n.viewerHas("favorite"),
                    n.viewerEdge("reaction").map(Edge::labels).orElse(List.of()))).toList();
        } catch (LianaException.Unavailable e) {
            return vertices.stream().map(note -> Map.of("id", note.id())).toList(); // The page shows no counts.
        }
    }

    @GetMapping("/me/likes")
    Map<String, ?> myLikes(@RequestHeader(USER) long me, @RequestParam(defaultValue = "") String page) {
        var likes = liana.listEdges(user(me).out("like"), 20, page);
        return Map.of("notes", likes.items().stream().map(e -> e.dst().id()).toList(), "next", likes.nextPageToken());
    }

    @GetMapping("/hot")
    List<?> hotNotes() {
        var ranking = liana.getRanking("hot_notes", 10).entries();
        return ranking.stream().map(n -> Map.of("id", n.vertex().id(), "likes", n.count())).toList();
    }

    static Vertex user(long id) {
        return Vertex.of("user", id);
    }

    private static Vertex note(long id) {
        return Vertex.of("note", id);
    }

    private static Edge edge(long user, String type, long note) {
        return Edge.of(user(user), type, note(note));
    }
}
