package io.github.lianadb.junit;

import io.github.lianadb.client.LianaClient;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * Runs a {@link LianaServer} for JUnit 5 tests, and passes it or its client to parameters of the type LianaServer or
 * LianaClient. With {@code @ExtendWith} on a class or {@code @RegisterExtension} on a static field, the tests of the
 * class share one server. With an instance field, each test gets its own.
 */
public final class LianaExtension
        implements BeforeAllCallback, AfterAllCallback, BeforeEachCallback, AfterEachCallback, ParameterResolver {
    private final LianaServer.Builder builder;
    private LianaServer server;
    private String owner; // It identifies the class or test at whose end the server stops.

    /** Uses the default schema. */
    public LianaExtension() {
        this(LianaServer.builder());
    }

    public LianaExtension(LianaServer.Builder builder) {
        this.builder = builder;
    }

    /** Returns the server. It starts the server if necessary, so it also works before JUnit's callbacks have run. */
    public synchronized LianaServer server() {
        if (server == null) {
            server = builder.start();
        }
        return server;
    }

    public LianaClient client() {
        return server().client();
    }

    /** Returns the gRPC address as host:port. */
    public String address() {
        return server().address();
    }

    @Override
    public synchronized void beforeAll(ExtensionContext context) {
        server();
        owner = owner == null ? context.getUniqueId() : owner;
    }

    @Override
    public synchronized void afterAll(ExtensionContext context) {
        if (context.getUniqueId().equals(owner)) {
            server.close();
            server = null;
            owner = null;
        }
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        beforeAll(context);
    }

    @Override
    public void afterEach(ExtensionContext context) {
        afterAll(context);
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        Class<?> type = parameter.getParameter().getType();
        return type == LianaServer.class || type == LianaClient.class;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == LianaServer.class ? server() : client();
    }
}
