package io.github.lianadb.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.lianadb.client.Counter;
import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.Session;
import io.github.lianadb.client.WriteOption;
import java.io.IOException;
import java.net.ConnectException;
import java.net.Socket;
import java.net.URI;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;

class LianaServerTest {
    private static final Counter RUNS = Counter.of("runs");

    /** The servers of other test classes may still be running. */
    private static Set<ProcessHandle> otherProcesses;

    private static Set<ProcessHandle> processes() {
        return ProcessHandle.current().children().filter(ProcessHandle::isAlive).collect(Collectors.toSet());
    }

    @BeforeAll
    static void findOtherProcesses() {
        otherProcesses = processes();
    }

    @AfterAll
    static void noProcessRemains() {
        assertEquals(otherProcesses, processes());
    }

    @Test
    void aFailedStartReportsItsCause() {
        var missing = LianaServer.builder().executable(Path.of("no-such-lianad"));
        assertTrue(assertThrows(IllegalStateException.class, missing::start).getMessage().contains("LIANAD"));
        var invalid = LianaServer.builder().schema("no_such_key: 1");
        assertTrue(assertThrows(IllegalStateException.class, invalid::start).getMessage().contains("no_such_key"));
    }

    @Test
    void aResetEmptiesTheServerForExistingClientsAndSessions() {
        try (LianaServer server = LianaServer.builder().start()) {
            var addresses = List.of(server.address(), server.httpAddress(), server.respAddress());
            Session session = server.client().session();
            session.incrBy(RUNS, 5, WriteOption.requestId("first"));

            server.reset();

            assertEquals(addresses, List.of(server.address(), server.httpAddress(), server.respAddress()));
            assertEquals(0, session.getCounter(RUNS));
            assertEquals(1, session.incrBy(RUNS, 1, WriteOption.requestId("first")).value());
        }
    }

    /** Writes in a shutdown hook, as a bean of a cached Spring context may. It then prints the server's address. */
    static class WritesAtExit {
        public static void main(String[] args) {
            LianaServer server = LianaServer.builder().start();
            Runtime.getRuntime().addShutdownHook(new Thread(() -> {
                server.client().incrBy(RUNS, 1);
                System.out.println(server.address());
            }));
        }
    }

    @Test
    @Timeout(180)
    void aServerOutlivesShutdownHooksButNotTheJvm(@TempDir Path temp) throws IOException, InterruptedException {
        Process jvm = new ProcessBuilder(System.getProperty("java.home") + "/bin/java", "-XX:TieredStopAtLevel=1",
                "-Djava.io.tmpdir=" + temp, "-cp", System.getProperty("java.class.path"), WritesAtExit.class.getName())
                .redirectError(ProcessBuilder.Redirect.INHERIT).start();
        String address = jvm.inputReader().readLine();
        jvm.waitFor();
        assertNotNull(address, "the write in the shutdown hook has failed");

        while (temp.toFile().list().length > 0) {
            Thread.sleep(50);
        }
        URI server = URI.create("tcp://" + address);
        assertThrows(ConnectException.class, () -> new Socket(server.getHost(), server.getPort()).close());
    }

    /** Its server must stop with the class, which {@link #noProcessRemains} checks. */
    @Nested
    @ExtendWith(LianaExtension.class)
    class Annotation {
        @Test
        void passesTheClient(LianaClient client) {
            assertEquals(1, client.incrBy(RUNS, 1).value());
        }
    }

    @Nested
    class InstanceField {
        @RegisterExtension
        final LianaExtension liana = new LianaExtension();

        @RepeatedTest(2)
        void eachTestHasItsOwnServer() {
            assertEquals(1, liana.client().incrBy(RUNS, 1).value());
        }
    }
}
