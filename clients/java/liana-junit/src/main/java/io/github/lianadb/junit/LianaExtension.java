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
 * Runs a {@link LianaServer} on JUnit 5 or 6, and passes it or its client to parameters of the type LianaServer or
 * LianaClient. With {@code @ExtendWith} on a class or {@code @RegisterExtension} on a static field, the tests of the
 * class share one server. With an instance field, each test gets its own.
 *
 * <p>Once you have called {@link #address}, {@link #client} or {@link #server} on a static field, its server runs until
 * the JVM has exited, because Spring may cache a context that uses it. Declare the field in a base class, so that all
 * test classes share that server, and call {@link LianaServer#reset} for empty data.
 */
public final class LianaExtension
        implements BeforeAllCallback, AfterAllCallback, BeforeEachCallback, AfterEachCallback, ParameterResolver {
    private final LianaServer.Builder builder;
    private LianaServer server;
    private String owner; // It identifies the class or test at whose end the server stops.
    private boolean exposed; // Something that outlives the test class may be using the server.

    /** Uses the default schema. */
    public LianaExtension() {
        this(LianaServer.builder());
    }

    public LianaExtension(LianaServer.Builder builder) {
        this.builder = builder;
    }

    /** Returns the server. It starts the server if necessary, so it also works before JUnit's callbacks have run. */
    public synchronized LianaServer server() {
        exposed = true;
        return start();
    }

    private synchronized LianaServer start() {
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
        start();
        owner = owner == null ? context.getUniqueId() : owner;
    }

    @Override
    public synchronized void afterAll(ExtensionContext context) {
        if (!exposed) {
            stopIfOwner(context);
        }
    }

    private synchronized void stopIfOwner(ExtensionContext context) {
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
        stopIfOwner(context);
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        Class<?> type = parameter.getParameter().getType();
        return type == LianaServer.class || type == LianaClient.class;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == LianaServer.class ? start() : start().client();
    }
}
