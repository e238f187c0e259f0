package io.github.lianadb.client;

import io.grpc.ChannelCredentials;
import io.grpc.TlsChannelCredentials;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Supplier;
import javax.net.ssl.KeyManager;
import javax.net.ssl.TrustManager;

/**
 * A connection to a Liana cluster, with load balancing, failover and safe retries. Share one in a process.
 *
 * <pre>{@code
 * try (LianaClient liana = LianaClient.builder("10.0.0.1:7400", "10.0.0.2:7400").build()) {
 *     liana.addEdge(Edge.of(Vertex.of("user", 42), "like", Vertex.of("note", 7)));
 * }
 * }</pre>
 */
public class LianaClient extends Liana implements AutoCloseable {
    private LianaClient(Scope scope) {
        super(scope);
    }

    /** Takes the gRPC addresses of the nodes as host:port. A DNS name stands for all of its IP addresses. */
    public static Builder builder(String... addresses) {
        return builder(List.of(addresses));
    }

    /** See {@link #builder(String...)}. */
    public static Builder builder(List<String> addresses) {
        return new Builder(addresses);
    }

    /** Starts an empty session. */
    public Session session() {
        return session("");
    }

    /** Resumes a session from its {@link Session#token}. A null, empty or damaged token starts an empty session. */
    public Session session(String token) {
        return session(token, null);
    }

    /**
     * Resumes a session, and passes its token to {@code onWrite} after each write, if it has changed. The listener runs
     * before the call returns: on the calling thread for a blocking call, and otherwise on the callback executor. Its
     * calls do not overlap. It may be null, and must not throw or wait for another write of the session.
     */
    public Session session(String token, Consumer<String> onWrite) {
        return new Session(scope.withTokens(new Tokens(token, onWrite)));
    }

    /**
     * Returns a view that asks for the session of each call on the calling thread, for example from the current HTTP
     * request. If the supplier returns null or a {@link Session#linearizable} session, a read is linearizable. A caller
     * without a session therefore sees its own writes too.
     */
    public Liana withSessions(Supplier<Session> sessions) {
        Objects.requireNonNull(sessions, "sessions");
        return new Liana(scope.withSessions(sessions));
    }

    /** Checks all nodes now. It waits for at most {@code timeout}, and reports slower nodes as unreachable. */
    public List<NodeHealth> health(Duration timeout) {
        return scope.cluster().health(Scope.nanos(timeout));
    }

    /** Closes the connections. Calls in flight fail, and watches end. */
    @Override
    public void close() {
        scope.cluster().close();
    }

    /** Configures a client. An invalid setting throws {@link IllegalArgumentException}. */
    public static final class Builder {
        final List<String> addresses;
        CallObserver observer;
        int maxWaitingCalls; // It is 0 if the defaults apply.
        ChannelCredentials tls;
        String apiKey = "";
        boolean allowInsecureApiKey;
        boolean multiplexing = true;
        Executor callbackExecutor;
        private long timeoutNanos = Duration.ofSeconds(30).toNanos();
        private int maxStalenessMillis;

        private Builder(List<String> addresses) {
            this.addresses = List.copyOf(addresses);
        }

        /** Enables TLS with the JVM's certificate authorities. */
        public Builder tls() {
            return tls(null, null);
        }

        /** Enables TLS with the certificate authorities in a PEM file. */
        public Builder tls(Path caFile) {
            try {
                tls = TlsChannelCredentials.newBuilder().trustManager(caFile.toFile()).build();
                return this;
            } catch (IOException e) {
                throw new UncheckedIOException("cannot read the CA file " + caFile, e);
            }
        }

        /** Enables TLS with a client certificate or a trust store. Either array may be null for the default. */
        public Builder tls(KeyManager[] keyManagers, TrustManager[] trustManagers) {
            var credentials = TlsChannelCredentials.newBuilder();
            if (keyManagers != null) {
                credentials.keyManager(keyManagers);
            }
            if (trustManagers != null) {
                credentials.trustManager(trustManagers);
            }
            tls = credentials.build();
            return this;
        }

        /** Sends an API key with every call, unless it is empty. It requires TLS or loopback addresses. */
        public Builder apiKey(String key) {
            if (!key.matches("[!-~]{0,4096}")) {
                throw new IllegalArgumentException(
                        "apiKey: must be at most 4096 printable ASCII characters, without spaces or line breaks");
            }
            apiKey = key;
            return this;
        }

        /** Allows sending the API key in clear text to any address. */
        public Builder allowInsecureApiKey(boolean allow) {
            allowInsecureApiKey = allow;
            return this;
        }

        /** Sets the default of {@link Liana#withTimeout}, which is otherwise 30 seconds. */
        public Builder timeout(Duration timeout) {
            timeoutNanos = Scope.nanos(timeout);
            return this;
        }

        /** Sets the default of {@link Liana#withMaxStaleness}, which is otherwise zero. */
        public Builder maxStaleness(Duration limit) {
            maxStalenessMillis = Scope.stalenessMillis(limit);
            return this;
        }

        /** By default, the client sends calls on shared streams. Disable it if a proxy must see each call. */
        public Builder multiplexing(boolean enabled) {
            multiplexing = enabled;
            return this;
        }

        /** Sets the observer of all calls, for metrics and traces. */
        public Builder observer(CallObserver observer) {
            this.observer = Objects.requireNonNull(observer, "observer");
            return this;
        }

        /**
         * Limits the pending calls once the cluster has answered none for a second. Further calls are not sent, and
         * fail with {@link LianaException.Unavailable} and the reason TOO_MANY_WAITING_CALLS. While the cluster
         * answers, calls above the limit that block a platform thread wait for their turn, and others are sent at once.
         *
         * <p>By default, 1,000 calls may be pending, and 128 of them may block a platform thread. Set a limit if your
         * thread pool has fewer than 200 threads, or if a batch job with more threads must wait until its timeout.
         */
        public Builder maxWaitingCalls(int limit) {
            if (limit < 1) {
                throw new IllegalArgumentException("maxWaitingCalls: must be at least 1, but is " + limit);
            }
            maxWaitingCalls = limit;
            return this;
        }

        /**
         * Sets the executor that completes futures and runs watch handlers. The default is a pool of one thread per
         * core, and at least four. The executor must not run tasks on the submitting thread.
         */
        public Builder callbackExecutor(Executor executor) {
            callbackExecutor = Objects.requireNonNull(executor, "executor");
            return this;
        }

        /** Returns a client that connects in the background, so the cluster need not be up yet. */
        public LianaClient build() {
            return new LianaClient(new Scope(new Cluster(this), timeoutNanos, false, maxStalenessMillis, null, null));
        }
    }
}
