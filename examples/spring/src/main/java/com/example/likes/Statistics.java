package com.example.likes;

import io.github.lianadb.client.Liana;
import io.github.lianadb.client.Vertex;
import java.util.List;
import java.util.Map;
import org.springframework.web.bind.annotation.*;

/** Reads the rankings and sums that liana-schema.yaml declares. No handler has to update them. */
@RestController
class Statistics {
    private final Liana liana;

    Statistics(Liana liana) {
        this.liana = liana;
    }

    @GetMapping("/most-viewed")
    Map<String, ?> mostViewedThisWeek() {
        var ranking = liana.getRanking("most_viewed", 10);
        var notes = ranking.entries().stream().map(n -> Map.of("id", n.vertex().id(), "views", n.count())).toList();
        return Map.of("notes", notes, "since", ranking.since());
    }

    @GetMapping("/authors/{id}")
    Map<String, ?> author(@PathVariable long id) {
        var author = Vertex.of("user", id);
        var sums = liana.getCounters(List.of(author.metric("likes_received"), author.metric("views_received")));
        return Map.of("likes", sums.get(0).value(), "views", sums.get(1).value());
    }
}
