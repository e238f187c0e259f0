package com.example.likes;

import static com.example.likes.LikeController.USER;
import static org.hamcrest.Matchers.contains;
import static org.hamcrest.Matchers.hasSize;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.delete;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.get;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.put;
import static org.springframework.test.web.servlet.result.MockMvcResultMatchers.jsonPath;

import com.jayway.jsonpath.JsonPath;
import org.jspecify.annotations.NullMarked;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.webmvc.test.autoconfigure.AutoConfigureMockMvc;
import org.springframework.test.web.servlet.MockMvc;
import org.springframework.test.web.servlet.ResultActions;

@NullMarked
@SpringBootTest
@AutoConfigureMockMvc
class FollowingTest extends LianaTestBase {
    private final MockMvc mvc;

    @Autowired
    FollowingTest(MockMvc mvc) {
        this.mvc = mvc;
    }

    @Test
    void theTimelineHasTheNotesOfTheFollowedAuthors() throws Exception {
        mvc.perform(put("/notes/7").header(USER, 1));
        mvc.perform(put("/notes/8").header(USER, 2));
        mvc.perform(put("/notes/9").header(USER, 3));
        mvc.perform(put("/notes/10").header(USER, 1));
        mvc.perform(put("/authors/1/follow").header(USER, 42));
        mvc.perform(put("/authors/2/follow").header(USER, 42));
        timeline("").andExpectAll(
                jsonPath("notes[*].id", contains("10", "8", "7")),
                jsonPath("notes[*].author", contains("1", "2", "1")),
                jsonPath("notes[0].time").isString(),
                jsonPath("partial").value(false));

        mvc.perform(delete("/authors/1/follow").header(USER, 42));
        timeline("").andExpect(jsonPath("notes[*].id", contains("8")));
    }

    @Test
    void aNewNoteDoesNotMoveTheNextPage() throws Exception {
        mvc.perform(put("/authors/1/follow").header(USER, 42));
        for (int note = 1; note <= 21; note++) {
            mvc.perform(put("/notes/" + note).header(USER, 1));
        }
        var first = timeline("").andExpect(jsonPath("notes", hasSize(20))).andReturn().getResponse();

        mvc.perform(put("/notes/22").header(USER, 1));
        timeline(JsonPath.read(first.getContentAsString(), "next"))
                .andExpectAll(jsonPath("notes[*].id", contains("1")), jsonPath("next").value(""));
    }

    private ResultActions timeline(String page) throws Exception {
        return mvc.perform(get("/me/timeline").param("page", page).header(USER, 42));
    }
}
