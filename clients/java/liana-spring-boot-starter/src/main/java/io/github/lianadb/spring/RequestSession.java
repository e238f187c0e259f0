package io.github.lianadb.spring;

import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.Session;
import org.apache.commons.logging.LogFactory;
import org.springframework.http.ResponseCookie;
import org.springframework.util.StringUtils;

/**
 * Resumes a session from the cookie or header of a request, and saves it in the response if the request has written to
 * Liana. A read saves nothing, because the response to a slow read could overwrite the token of a later write.
 *
 * <p>A write only sets a flag, because an asynchronous write can finish after the server has reused the response object
 * for another user. The filter calls {@link #save} just before anything can commit the response.
 */
final class RequestSession {
    static final String ATTRIBUTE = RequestSession.class.getName();

    /** A request and its response in either servlet API. A missing header or cookie is null. */
    interface Exchange {
        String requestHeader(String name);

        String requestCookie(String name);

        boolean isSecure();

        boolean isCommitted();

        void addHeader(String name, String value);

        void setHeader(String name, String value);
    }

    final Session session;
    private final LianaProperties properties;
    private final Exchange exchange;
    private volatile boolean written;
    private volatile boolean unsaved;

    RequestSession(LianaClient client, LianaProperties properties, Exchange exchange) {
        this.properties = properties;
        this.exchange = exchange;
        String token = properties.sessionHeader().isEmpty()
                ? exchange.requestCookie(properties.cookie().name())
                : exchange.requestHeader(properties.sessionHeader());
        Session resumed = client.session(token, newToken -> {
            written = true;
            unsaved = true;
        });

        // The user may have written through any instance of the application, and no token tells what or when.
        session = hasAuthHeader() ? resumed.linearizable() : resumed;
    }

    private boolean hasAuthHeader() {
        String name = properties.authHeader();
        return !name.isEmpty() && StringUtils.hasText(exchange.requestHeader(name));
    }

    void save() {
        if (!unsaved) {
            return;
        }
        unsaved = false;
        if (exchange.isCommitted()) {
            LogFactory.getLog(RequestSession.class).warn("The response lacks the Liana session, so the user may not "
                    + "see their own write. Finish all writes before you start the response body.");
        } else if (properties.sessionHeader().isEmpty()) {
            exchange.addHeader("Set-Cookie", formatCookie(properties.cookie(), session.token(), exchange.isSecure()));
        } else {
            exchange.setHeader(properties.sessionHeader(), session.token());
        }
    }

    /** Records that the response has lost its headers. */
    void onReset() {
        unsaved = written;
    }

    static String formatCookie(LianaProperties.Cookie cookie, String token, boolean https) {
        return ResponseCookie.from(cookie.name(), token).domain(cookie.domain()).path("/").httpOnly(true)
                .sameSite("Lax").secure(cookie.secure() == null ? https : cookie.secure()).build().toString();
    }
}
