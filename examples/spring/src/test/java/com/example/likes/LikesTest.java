package com.example.likes;

import static com.example.likes.LikeController.USER;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.get;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.put;
import static org.springframework.test.web.servlet.result.MockMvcResultMatchers.jsonPath;

import org.junit.jupiter.api.RepeatedTest;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.webmvc.test.autoconfigure.AutoConfigureMockMvc;
import org.springframework.test.web.servlet.MockMvc;

/** Tests the whole service with a real server. */
@SpringBootTest
@AutoConfigureMockMvc
class LikesTest extends LianaTestBase {
    @Autowired
    MockMvc mvc;

    /** The second repetition passes only because each test starts with empty data. */
    @RepeatedTest(2)
    void aLikeCountsOnce() throws Exception {
        mvc.perform(put("/notes/7/like").header(USER, 42)).andExpect(jsonPath("changed").value(true));
        mvc.perform(put("/notes/7/like").header(USER, 42)).andExpect(jsonPath("changed").value(false));

        mvc.perform(get("/feed?notes=7").header(USER, 42))
                .andExpect(jsonPath("[0].likes").value(1))
                .andExpect(jsonPath("[0].liked").value(true));
    }
}
