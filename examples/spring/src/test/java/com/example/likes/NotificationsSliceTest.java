package com.example.likes;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.lianadb.client.Edge;
import io.github.lianadb.client.Liana;
import io.github.lianadb.client.Vertex;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.jdbc.test.autoconfigure.JdbcTest;
import org.springframework.context.annotation.Import;

/** Tests the listener in a slice, which has the database and a real server, but neither HTTP nor Kafka. */
@JdbcTest
@Import(Notifications.class)
class NotificationsSliceTest extends LianaTestBase {
    @Autowired
    Notifications notifications;

    @Autowired
    Liana liana;

    @Test
    void aRepeatedEventNotifiesTheAuthorOnce() {
        liana.addEdge(Edge.of(Vertex.of("user", 1), "published", Vertex.of("note", 7)));

        var like = new Notifications.Event("EDGE_ADDED", "APPLICATION", "like", "user:42", "note:7");
        notifications.onEvent(like);
        notifications.onEvent(like);

        var received = notifications.list(1, Long.MAX_VALUE);
        assertThat(received).extracting(Notifications.Notification::user).containsExactly("42");
    }
}
