package io.github.lianadb.spring;

import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.Session;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletOutputStream;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import java.io.PrintWriter;
import org.springframework.core.Ordered;
import org.springframework.http.HttpHeaders;
import org.springframework.http.ResponseCookie;
import org.springframework.web.filter.OncePerRequestFilter;
import org.springframework.web.util.WebUtils;

/**
 * Resumes a {@link Session} from the cookie of each request, and saves it in the response if the request has written
 * to Liana. A read sets no cookie, because the response to a slow read could overwrite the cookie of a later write.
 *
 * <p>Finish all writes before you start the response body. If concurrent requests of one browser write, the browser
 * keeps only the last response's cookie, so later reads may miss the other writes.
 */
public class LianaSessionFilter extends OncePerRequestFilter implements Ordered {
    private static final String ATTRIBUTE = LianaSessionFilter.class.getName();

    private final LianaClient client;
    private final LianaProperties.Cookie cookie;

    /** Throws {@link IllegalArgumentException} if the cookie has an invalid name or domain. */
    public LianaSessionFilter(LianaClient client, LianaProperties.Cookie cookie) {
        this.client = client;
        this.cookie = cookie;
        header("", false); // This fails at startup instead of after the first write.
    }

    /** Returns the session of a request. A Spring MVC handler can declare a {@link Session} parameter instead. */
    public static Session session(HttpServletRequest request) {
        if (request.getAttribute(ATTRIBUTE) instanceof RequestSession state) {
            return state.session;
        }
        throw new IllegalStateException("the request has no Liana session; pass it through LianaSessionFilter first");
    }

    /** The filter precedes Spring Security, whose order is -100, so that login handlers can use the session. */
    @Override
    public int getOrder() {
        return -110;
    }

    @Override
    protected boolean shouldNotFilterAsyncDispatch() {
        return false;
    }

    @Override
    protected void doFilterInternal(HttpServletRequest request, HttpServletResponse response, FilterChain chain)
            throws ServletException, IOException {
        var state = (RequestSession) request.getAttribute(ATTRIBUTE);
        if (state == null) {
            state = new RequestSession(request, response);
            request.setAttribute(ATTRIBUTE, state);
            response = state;
        }
        try {
            chain.doFilter(request, response);
        } finally {
            if (!request.isAsyncStarted()) {
                state.save();
            }
        }
    }

    private String header(String token, boolean https) {
        return ResponseCookie.from(cookie.name(), token).domain(cookie.domain()).path("/").httpOnly(true)
                .sameSite("Lax").secure(cookie.secure() == null ? https : cookie.secure()).build().toString();
    }

    /**
     * Sets the cookie just before anything can commit the response. A write only sets a flag, because an asynchronous
     * write can finish after the server has reused the response object for another user.
     */
    private final class RequestSession extends HttpServletResponseWrapper {
        final Session session;
        private final boolean https;
        private volatile boolean written;
        private volatile boolean unsaved;

        RequestSession(HttpServletRequest request, HttpServletResponse response) {
            super(response);
            https = request.isSecure();
            var previous = WebUtils.getCookie(request, cookie.name());
            session = client.session(previous == null ? "" : previous.getValue(), token -> {
                written = true;
                unsaved = true;
            });
        }

        void save() {
            if (!unsaved) {
                return;
            }
            unsaved = false;
            if (isCommitted()) {
                logger.warn("The Liana session cookie was not set, so the user may not see their own write. "
                        + "Finish all writes before you start the response body.");
            } else {
                addHeader(HttpHeaders.SET_COOKIE, header(session.token(), https));
            }
        }

        @Override
        public void reset() {
            super.reset(); // This removes the cookie.
            unsaved = written;
        }

        @Override
        public ServletOutputStream getOutputStream() throws IOException {
            save();
            return super.getOutputStream();
        }

        @Override
        public PrintWriter getWriter() throws IOException {
            save();
            return super.getWriter();
        }

        @Override
        public void flushBuffer() throws IOException {
            save();
            super.flushBuffer();
        }

        @Override
        public void sendError(int status) throws IOException {
            save();
            super.sendError(status);
        }

        @Override
        public void sendError(int status, String message) throws IOException {
            save();
            super.sendError(status, message);
        }

        @Override
        public void sendRedirect(String location) throws IOException {
            save();
            super.sendRedirect(location);
        }
    }
}
