package io.github.lianadb.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.lianadb.client.Counter;
import java.nio.file.Path;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

class LianaServerTest {
    @AfterAll
    static void noProcessRemains() {
        assertFalse(ProcessHandle.current().children().anyMatch(ProcessHandle::isAlive));
    }

    @Test
    void aFailedStartReportsItsCause() {
        var missing = LianaServer.builder().executable(Path.of("no-such-lianad"));
        assertTrue(assertThrows(IllegalStateException.class, missing::start).getMessage().contains("LIANAD"));
        var invalid = LianaServer.builder().schema("no_such_key: 1");
        assertTrue(assertThrows(IllegalStateException.class, invalid::start).getMessage().contains("no_such_key"));
    }

    @Nested
    class InstanceField {
        @RegisterExtension
        final LianaExtension liana = new LianaExtension();

        @RepeatedTest(2)
        void eachTestHasItsOwnServer() {
            assertEquals(1, liana.client().incrBy(Counter.of("runs"), 1).value());
        }
    }
}
