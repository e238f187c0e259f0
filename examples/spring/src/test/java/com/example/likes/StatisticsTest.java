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
import java.time.Duration;
import java.time.Instant;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.webmvc.test.autoconfigure.AutoConfigureMockMvc;
import org.springframework.test.web.servlet.MockMvc;
import org.springframework.test.web.servlet.ResultMatcher;

@SpringBootTest
@AutoConfigureMockMvc
class StatisticsTest extends LianaTestBase {
    @Autowired
    MockMvc mvc;

    @Autowired
    Liana liana;

    @Test
    void theRankingCountsOnlyTheViewsOfThisWeek() throws Exception {
        addViews(7, 100, Duration.ofDays(10));
        addViews(8, 2, Duration.ofDays(6));
        mvc.perform(post("/notes/7/views"));
        mvc.perform(post("/notes/8/views"));

        expectEventually("/most-viewed",
                jsonPath("notes[*].id", contains("8", "7")), jsonPath("notes[*].views", contains(3, 1)));
    }

    @Test
    void anAuthorHasTheLikesAndViewsOfTheRemainingNotes() throws Exception {
        mvc.perform(put("/notes/7").header(USER, 1));
        mvc.perform(put("/notes/8").header(USER, 1));
        mvc.perform(put("/notes/7/like").header(USER, 42));
        mvc.perform(put("/notes/8/like").header(USER, 42));
        mvc.perform(post("/notes/7/views"));
        addViews(8, 20, Duration.ofDays(10));
        expectEventually("/authors/1", jsonPath("likes").value(2), jsonPath("views").value(21));

        liana.deleteVertex(Vertex.of("note", 8));
        expectEventually("/authors/1", jsonPath("likes").value(1), jsonPath("views").value(1));
    }

    private void addViews(long note, long views, Duration age) {
        liana.incrBy(Vertex.of("note", note).metric("views"), views, WriteOption.time(Instant.now().minus(age)));
    }

    /** Rankings and sums follow a write within seconds. */
    private void expectEventually(String path, ResultMatcher... matchers) {
        await().atMost(Duration.ofSeconds(30)).untilAsserted(() -> mvc.perform(get(path)).andExpectAll(matchers));
    }
}
