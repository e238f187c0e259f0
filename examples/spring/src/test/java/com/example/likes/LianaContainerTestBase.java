package com.example.likes;

import io.github.lianadb.spring.LianaAutoConfiguration;
import java.util.List;
import org.junit.jupiter.api.BeforeEach;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.wait.strategy.Wait;
import org.testcontainers.utility.MountableFile;

/**
 * Connects its subclasses to one real server in a container, so that they need neither Go nor lianad. Build the image
 * with {@code docker build -t liana .} in Liana's repository.
 */
@ImportAutoConfiguration(LianaAutoConfiguration.class) // Slices such as @WebMvcTest would otherwise lack the bean.
abstract class LianaContainerTestBase {
    private static final int GRPC_PORT = 7400;

    // Do not add @Container, which would stop the server while Spring still caches a context that uses it.
    // Testcontainers removes the container when the JVM exits.
    private static final GenericContainer<?> LIANA = new GenericContainer<>("liana")
            .withCopyFileToContainer(MountableFile.forHostPath("liana-schema.yaml", 0644), "/schema.yaml")
            .withCommand("start", "--insecure", "--schema", "/schema.yaml")
            .withExposedPorts(GRPC_PORT)
            .waitingFor(Wait.forLogMessage("liana ready .*", 1));

    @DynamicPropertySource
    static void connectToLiana(DynamicPropertyRegistry properties) {
        LIANA.start(); // It does nothing if the container is running.
        properties.add("liana.addresses", () -> LIANA.getHost() + ":" + LIANA.getMappedPort(GRPC_PORT));
    }

    /** A rollback does not undo likes. Delete this method if each test has its own IDs, as parallel tests must. */
    @BeforeEach
    void resetLiana() {
        // The new container needs the same port, because the cached contexts keep their clients.
        LIANA.setPortBindings(List.of(LIANA.getMappedPort(GRPC_PORT) + ":" + GRPC_PORT));
        LIANA.stop();
        LIANA.start();
    }
}
