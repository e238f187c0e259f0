package com.example.likes;

import static com.example.likes.LikeController.USER;
import static org.awaitility.Awaitility.await;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.delete;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.put;
import static org.springframework.test.web.servlet.result.MockMvcResultMatchers.status;

import io.github.lianadb.client.Edge;
import io.github.lianadb.client.Liana;
import io.github.lianadb.client.Vertex;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.webmvc.test.autoconfigure.AutoConfigureMockMvc;
import org.springframework.test.web.servlet.MockMvc;

/** Shares its cached context and its server with {@link LikesTest}. */
@SpringBootTest
@AutoConfigureMockMvc
class PurchasesTest extends LianaTestBase {
    @Autowired
    MockMvc mvc;

    @Autowired
    Liana liana;

    @Test
    void theOutboxCopiesAPurchaseAndItsRefund() throws Exception {
        Edge bought = Edge.of(Vertex.of("user", 42), "bought", Vertex.of("note", 7));

        mvc.perform(put("/notes/7/purchase").header(USER, 42)).andExpect(status().isOk());
        await().atMost(Duration.ofMinutes(1)).until(() -> liana.hasEdge(bought));

        mvc.perform(delete("/notes/7/purchase").header(USER, 42)).andExpect(status().isOk());
        await().atMost(Duration.ofMinutes(1)).until(() -> !liana.hasEdge(bought));
    }
}
