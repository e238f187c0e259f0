package com.example.likes;

import io.github.lianadb.junit.LianaExtension;
import io.github.lianadb.junit.LianaServer;
import io.github.lianadb.spring.LianaAutoConfiguration;
import java.nio.file.Path;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;

/**
 * Connects its subclasses to one real server. It runs the program that the environment variable LIANAD names, or else
 * lianad from the PATH. {@link LianaContainerTestBase} does the same with Docker.
 */
@ImportAutoConfiguration(LianaAutoConfiguration.class) // Slices such as @WebMvcTest would otherwise lack the bean.
abstract class LianaTestBase {
    @RegisterExtension
    static final LianaExtension LIANA =
            new LianaExtension(LianaServer.builder().schemaFile(Path.of("liana-schema.yaml")));

    @DynamicPropertySource
    static void connectToLiana(DynamicPropertyRegistry properties) {
        properties.add("liana.addresses", LIANA::address);
    }

    /** A rollback does not undo likes. Delete this method if each test has its own IDs, as parallel tests must. */
    @BeforeEach
    void resetLiana() {
        LIANA.server().reset();
    }
}
