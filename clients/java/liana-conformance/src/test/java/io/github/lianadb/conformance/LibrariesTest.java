package io.github.lianadb.conformance;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.lianadb.junit.LianaServer;
import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Runs an application that has its own gRPC, protobuf and Guava. The POM runs it with old and with new versions. */
class LibrariesTest {
    @TempDir
    Path dir;

    @Test
    void bothWorkInEitherOrder() throws Exception {
        String client = Path.of(JarTest.clientJar().toURI()).toString();
        var others = new ArrayList<>(List.of(System.getProperty("java.class.path").split(File.pathSeparator)));
        assertTrue(others.remove(client));
        others.add(dir.toString());
        String libraries = String.join(File.pathSeparator, others);
        String clientFirst = client + File.pathSeparator + libraries;
        String clientLast = libraries + File.pathSeparator + client;
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null,
                "-cp", clientFirst, "-d", dir.toString(), "src/test/resources/Application.java"));
        try (LianaServer server = LianaServer.builder().start()) {
            run(clientFirst, server, "first");
            run(clientLast, server, "last");
        }
    }

    private void run(String classPath, LianaServer server, String key) throws Exception {
        Path log = dir.resolve(key + ".log");
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        Process process = new ProcessBuilder(java, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", classPath,
                "Application", server.address(), key).redirectErrorStream(true).redirectOutput(log.toFile()).start();
        try {
            assertTrue(process.waitFor(2, TimeUnit.MINUTES));
        } finally {
            process.destroyForcibly();
        }
        String output = Files.readString(log);
        assertEquals(0, process.exitValue(), output);
        assertTrue(output.contains("health=1 value=20 error=EDGE_NOT_FOUND"), output);
        for (String jar : System.getProperty("expectedJars").split(" ")) {
            assertTrue(output.contains(jar), output);
        }
    }
}
