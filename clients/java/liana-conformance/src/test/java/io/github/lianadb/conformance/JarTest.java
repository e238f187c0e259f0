package io.github.lianadb.conformance;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.lianadb.client.LianaClient;
import io.github.lianadb.junit.LianaServer;
import io.github.lianadb.shaded.io.grpc.netty.shaded.io.netty.handler.ssl.OpenSsl;
import java.lang.reflect.Modifier;
import java.net.URL;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Checks that the client's jar can conflict with nothing in an application. */
class JarTest {
    private static final Pattern OWN_FILE = Pattern.compile(String.join("|",
            "io/github/lianadb/(client|shaded)/.*",
            "META-INF/(MANIFEST.MF|LICENSE|LICENSE.txt|liana/.*)",
            "META-INF/(maven|services)/io.github.lianadb.*",
            "META-INF/native/(lib)?io_github_lianadb_shaded_.*"));

    static URL clientJar() {
        return LianaClient.class.getProtectionDomain().getCodeSource().getLocation();
    }

    private static List<String> files() throws Exception {
        try (var jar = new JarFile(Path.of(clientJar().toURI()).toFile())) {
            return jar.stream().filter(entry -> !entry.isDirectory()).map(JarEntry::getName).toList();
        }
    }

    @Test
    void hasNothingOutsideItsOwnPackage() throws Exception {
        assertEquals(List.of(), files().stream().filter(OWN_FILE.asMatchPredicate().negate()).toList());
    }

    @Test
    void hasTheLicensesOfItsLibraries() throws Exception {
        assertTrue(files().containsAll(List.of("META-INF/LICENSE.txt", "META-INF/liana/THIRD-PARTY.txt",
                "META-INF/liana/netty/NOTICE.txt", "META-INF/liana/netty/license/LICENSE.boringssl.txt")));
    }

    /** If the library had the wrong name, Netty would silently fall back to the TLS of the JDK. */
    @Test
    void loadsItsNativeTlsLibrary() {
        OpenSsl.ensureAvailability();
    }

    /** The JVM warns when a library loads native code or uses sun.misc.Unsafe. */
    @Test
    void causesNoWarningsWithoutTls(@TempDir Path dir) throws Exception {
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        String client = Path.of(clientJar().toURI()).toString();
        Path log = dir.resolve("log");

        try (LianaServer server = LianaServer.builder().start()) {
            Process process = new ProcessBuilder(java, "-cp", client, "src/test/resources/Count.java", server.address())
                    .redirectErrorStream(true).redirectOutput(log.toFile()).start();
            try {
                assertTrue(process.waitFor(2, TimeUnit.MINUTES));
            } finally {
                process.destroyForcibly();
            }
        }

        assertEquals("100", Files.readString(log).strip());
    }

    @Test
    void thePublicApiHasNoRelocatedTypes() throws Exception {
        var signatures = new ArrayList<String>();
        for (String file : files()) {
            if (!file.startsWith("io/github/lianadb/client/")) {
                continue;
            }
            Class<?> type = Class.forName(file.replace(".class", "").replace('/', '.'));
            if (Modifier.isPublic(type.getModifiers())) {
                signatures.add(type + " extends " + type.getGenericSuperclass());
                signatures.add(type + " implements " + List.of(type.getGenericInterfaces()));
                Stream.of(type.getConstructors()).forEach(member -> signatures.add(member.toGenericString()));
                Stream.of(type.getMethods()).forEach(member -> signatures.add(member.toGenericString()));
                Stream.of(type.getFields()).forEach(member -> signatures.add(member.toGenericString()));
            }
        }
        assertFalse(signatures.isEmpty());
        assertEquals(List.of(), signatures.stream().filter(signature -> signature.contains(".shaded.")).toList());
    }
}
