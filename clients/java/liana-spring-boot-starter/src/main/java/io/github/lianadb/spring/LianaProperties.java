package io.github.lianadb.spring;

import io.github.lianadb.client.Session;
import java.io.File;
import java.time.Duration;
import java.util.List;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The settings under "liana". An unknown setting stops the application, because a misspelled one could disable TLS.
 *
 * @param addresses The gRPC addresses of the nodes as host:port. A DNS name stands for all of its IP addresses.
 * @param maxStaleness How old the result of a read may be while no newer copy can be reached: 0, or 1s to 24h.
 * @param timeout The time limit of a call, including its retries. Allow 5 seconds or more for a leader election.
 * @param apiKey The API key. It requires TLS or loopback addresses.
 * @param allowInsecureApiKey Whether the API key may be sent in clear text to any address.
 * @param multiplexing Whether the client sends calls together on shared streams.
 * @param maxWaitingCalls The number of calls that may wait while the cluster is down. Further calls fail. The default
 *     is two thirds of server.tomcat.threads.max if that is set, and otherwise that of the client.
 * @param sessionHeader The HTTP header that carries the token of a session instead of the cookie.
 * @param authHeader The HTTP header that only the requests of signed-in users have, such as Authorization. Their reads
 *     are linearizable, so these users see their own writes without a cookie. Such reads bypass the cache, and ignore
 *     max-staleness. The starter does not check the header's value.
 * @param healthTimeout The time after which the health indicator gives up and reports DOWN.
 */
@ConfigurationProperties(prefix = "liana", ignoreUnknownFields = false)
public record LianaProperties(
        @DefaultValue("127.0.0.1:7400") List<String> addresses,
        @DefaultValue("0s") Duration maxStaleness,
        @DefaultValue("30s") Duration timeout,
        @DefaultValue("") String apiKey,
        boolean allowInsecureApiKey,
        @DefaultValue("true") boolean multiplexing,
        Integer maxWaitingCalls,
        @DefaultValue("") String sessionHeader,
        @DefaultValue("") String authHeader,
        @DefaultValue("5s") Duration healthTimeout,
        @DefaultValue Tls tls,
        @DefaultValue Cookie cookie) {

    public LianaProperties {
        if (!sessionHeader.matches("[A-Za-z0-9-]*")) {
            throw new IllegalArgumentException("liana.session-header may have only letters, digits and hyphens");
        }
        // An existing front end has chosen this name, which may be one like access_token.
        if (!authHeader.matches("[A-Za-z0-9_-]*")) {
            throw new IllegalArgumentException("liana.auth-header may have only letters, digits, hyphens and"
                    + " underscores; set it to the name of one header, such as Authorization");
        }
    }

    /**
     * The encryption of the connections.
     *
     * @param enabled Whether to connect over TLS.
     * @param ca A PEM file with the certificate authorities to trust. The default is those of the JVM.
     */
    public record Tls(boolean enabled, File ca) {
        public Tls {
            if (ca != null && !enabled) {
                throw new IllegalArgumentException("liana.tls.ca requires TLS; set liana.tls.enabled to true");
            }
        }
    }

    /**
     * The cookie that holds the token of a user's session.
     *
     * @param name The name of the cookie. Use a different name for each cluster.
     * @param domain The domain whose hosts share the cookie. By default, only the requested host gets it.
     * @param secure Whether browsers send the cookie only over HTTPS. The default is true for an HTTPS request.
     */
    public record Cookie(@DefaultValue(Session.COOKIE_NAME) String name, String domain, Boolean secure) {}

    /** Omits the API key. */
    @Override
    public String toString() {
        return "LianaProperties" + addresses;
    }
}
