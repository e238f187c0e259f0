package io.github.lianadb.client;

import io.grpc.TlsChannelCredentials;
import io.grpc.netty.shaded.io.grpc.netty.GrpcSslContexts;
import io.grpc.netty.shaded.io.netty.buffer.ByteBufAllocator;
import io.grpc.netty.shaded.io.netty.handler.ssl.SslContext;
import io.grpc.netty.shaded.io.netty.handler.ssl.SslContextBuilder;
import io.grpc.netty.shaded.io.netty.handler.ssl.SslHandler;
import java.io.ByteArrayInputStream;
import javax.net.ssl.SSLException;
import javax.net.ssl.X509KeyManager;
import javax.net.ssl.X509TrustManager;
import org.jspecify.annotations.NullMarked;

/** Gives a {@link Link} the TLS that gRPC has for the same credentials. */
@NullMarked
final class LinkTls {
    private final SslContext context;

    /** Covers the credentials that {@link LianaClient.Builder} can make. */
    LinkTls(TlsChannelCredentials credentials) {
        SslContextBuilder builder = GrpcSslContexts.forClient().endpointIdentificationAlgorithm("HTTPS");

        // As in an SSLContext, only the first manager of each kind for X.509 certificates counts.
        if (credentials.getKeyManagers() != null) {
            credentials.getKeyManagers().stream().filter(X509KeyManager.class::isInstance).findFirst()
                    .ifPresent(builder::keyManager);
        }
        if (credentials.getTrustManagers() != null) {
            credentials.getTrustManagers().stream().filter(X509TrustManager.class::isInstance).findFirst()
                    .ifPresent(builder::trustManager);
        } else if (credentials.getRootCertificates() != null) {
            builder.trustManager(new ByteArrayInputStream(credentials.getRootCertificates()));
        }

        try {
            context = builder.build();
        } catch (SSLException e) {
            throw new IllegalArgumentException("tls: " + e.getMessage(), e);
        }
    }

    /** Returns a handler that accepts only a certificate for the host. */
    SslHandler newHandler(Endpoint endpoint) {
        return context.newHandler(ByteBufAllocator.DEFAULT, endpoint.host, endpoint.port);
    }
}
