package com.example.likes;

import static com.example.likes.LikeController.USER;
import static org.awaitility.Awaitility.await;
import static org.hamcrest.Matchers.contains;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.get;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.put;
import static org.springframework.test.web.servlet.result.MockMvcResultMatchers.jsonPath;

import io.github.lianadb.client.Liana;
import io.github.lianadb.client.Vertex;
import io.github.lianadb.client.WriteOption;
import java.time.DayOfWeek;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.ZoneId;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.webmvc.test.autoconfigure.AutoConfigureMockMvc;
import org.springframework.test.web.servlet.MockMvc;
import org.springframework.test.web.servlet.ResultMatcher;

@SpringBootTest
@AutoConfigureMockMvc
class StatisticsTest extends LianaTestBase {
    private static final ZoneId SITE_ZONE = ZoneId.of("Europe/Berlin");

    @Autowired
    MockMvc mvc;

    @Autowired
    Liana liana;

    @Test
    void theRankingCountsOnlyTheViewsOfThisWeek() throws Exception {
        // The week must not end while the test runs.
        await().atMost(Duration.ofMinutes(5))
                .until(() -> startOfWeek(Instant.now()).equals(startOfWeek(Instant.now().plusSeconds(120))));

        Instant monday = startOfWeek(Instant.now());
        addViews(7, 100, monday.minusSeconds(1));
        addViews(8, 2, monday);
        mvc.perform(post("/notes/7/views"));
        mvc.perform(post("/notes/8/views"));

        expectEventually("/most-viewed", jsonPath("since").value(monday.toString()),
                jsonPath("notes[*].id", contains("8", "7")), jsonPath("notes[*].views", contains(3, 1)));
    }

    @Test
    void anAuthorHasTheLikesAndViewsOfTheRemainingNotes() throws Exception {
        mvc.perform(put("/notes/7").header(USER, 1));
        mvc.perform(put("/notes/8").header(USER, 1));
        mvc.perform(put("/notes/7/like").header(USER, 42));
        mvc.perform(put("/notes/8/like").header(USER, 42));
        mvc.perform(post("/notes/7/views"));
        addViews(8, 20, Instant.now().minus(Duration.ofDays(10)));
        expectEventually("/authors/1", jsonPath("likes").value(2), jsonPath("views").value(21));

        liana.deleteVertex(Vertex.of("note", 8));
        expectEventually("/authors/1", jsonPath("likes").value(1), jsonPath("views").value(1));
    }

    private static Instant startOfWeek(Instant time) {
        return LocalDate.ofInstant(time, SITE_ZONE).with(DayOfWeek.MONDAY).atStartOfDay(SITE_ZONE).toInstant();
    }

    private void addViews(long note, long views, Instant time) {
        liana.incrBy(Vertex.of("note", note).metric("views"), views, WriteOption.time(time));
    }

    /** Rankings and sums follow a write within seconds. */
    private void expectEventually(String path, ResultMatcher... matchers) {
        await().atMost(Duration.ofSeconds(30)).untilAsserted(() -> mvc.perform(get(path)).andExpectAll(matchers));
    }
}
