package com.example.likes;

import static com.example.likes.LikeController.USER;
import static org.mockito.ArgumentMatchers.any;
import static org.mockito.ArgumentMatchers.anyLong;
import static org.mockito.Mockito.RETURNS_SELF;
import static org.mockito.Mockito.mock;
import static org.mockito.Mockito.when;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.get;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.put;
import static org.springframework.test.web.servlet.result.MockMvcResultMatchers.jsonPath;
import static org.springframework.test.web.servlet.result.MockMvcResultMatchers.status;

import io.github.lianadb.client.*;
import io.github.lianadb.client.LianaException.Code;
import java.util.*;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.test.web.servlet.MockMvc;
import org.springframework.test.web.servlet.setup.MockMvcBuilders;

/** Tests the handlers with a mock, and so needs no server. */
class LikeControllerTest {
    // RETURNS_SELF makes views such as withTimeout return the same mock.
    private final Liana liana = mock(Liana.class, RETURNS_SELF);
    private final MockMvc mvc =
            MockMvcBuilders.standaloneSetup(new LikeController(liana)).setControllerAdvice(new ErrorHandlers()).build();

    @Test
    void aLikeReturnsTheCount() throws Exception {
        var result = new WriteResult(true, true, OptionalLong.of(1000), "", Optional.empty());
        when(liana.addEdge(any(), any())).thenReturn(result);

        mvc.perform(put("/notes/7/like").header(USER, 42)).andExpect(jsonPath("likes").value(1000));
    }

    @Test
    void theFeedShowsCountsAndTheViewersLike() throws Exception {
        Vertex note = Vertex.of("note", 7);
        FeedItem item = FeedItem.builder(LikeController.FEED, note)
                .count(ListKind.in("like"), 1000)
                .viewerEdge(Edge.of(Vertex.of("user", 42), "like", note))
                .build();
        when(liana.getVertices(any(), any(), any())).thenReturn(List.of(item));

        mvc.perform(get("/feed?notes=7").header(USER, 42))
                .andExpect(jsonPath("[0].likes").value(1000))
                .andExpect(jsonPath("[0].liked").value(true))
                .andExpect(jsonPath("[0].favorited").value(false));
    }

    @Test
    void theFeedOmitsCountsDuringAnOutage() throws Exception {
        when(liana.getVertices(any(), any(), any())).thenThrow(LianaException.of(Code.UNAVAILABLE, "Liana is down"));

        mvc.perform(get("/feed?notes=7"))
                .andExpect(jsonPath("[0].id").value("7"))
                .andExpect(jsonPath("[0].likes").doesNotExist());
    }

    @Test
    void anExceededQuotaTellsWhenItResets() throws Exception {
        var metadata = Map.of("remaining", "0", "reset_at", "1704067200000000"); // The time is in microseconds.
        var error = LianaException.of(Code.FAILED_PRECONDITION, "QUOTA_EXCEEDED", "no claps remain", metadata);
        when(liana.incrBy(any(), anyLong(), any())).thenThrow(error);

        mvc.perform(post("/notes/7/claps").header(USER, 42))
                .andExpect(status().isTooManyRequests())
                .andExpect(jsonPath("detail").value("Try again at 2024-01-01T00:00:00Z"));
    }

    @ParameterizedTest
    @CsvSource({
        "ABORTED, INVERSE_PENDING, 202",
        "INVALID_ARGUMENT, INVALID_FIELD, 400",
        "FAILED_PRECONDITION, VERTEX_HIDDEN, 410",
        "UNAVAILABLE, SHARD_DOWN, 503",
        "UNKNOWN, OUTCOME_UNKNOWN, 504"})
    void eachErrorHasItsStatus(Code code, String reason, int expected) throws Exception {
        when(liana.addEdge(any(), any())).thenThrow(LianaException.of(code, reason, "the like failed", Map.of()));

        mvc.perform(put("/notes/7/like").header(USER, 42)).andExpect(status().is(expected));
    }
}
