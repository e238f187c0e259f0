package io.github.lianadb.spring;

import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.Session;
import java.io.IOException;
import java.io.PrintWriter;
import java.util.EnumSet;
import javax.servlet.DispatcherType;
import javax.servlet.Filter;
import javax.servlet.FilterChain;
import javax.servlet.ServletException;
import javax.servlet.ServletOutputStream;
import javax.servlet.ServletRequest;
import javax.servlet.ServletResponse;
import javax.servlet.http.HttpServletRequest;
import javax.servlet.http.HttpServletResponse;
import javax.servlet.http.HttpServletResponseWrapper;

/** Binds a {@link RequestSession} on Spring Boot 2.7. Make each change in {@link JakartaSessionFilter} too. */
final class JavaxSessionFilter implements Filter {
    private final LianaClient client;
    private final LianaProperties properties;

    JavaxSessionFilter(LianaClient client, LianaProperties properties) {
        this.client = client;
        this.properties = properties;
    }

    static EnumSet<DispatcherType> dispatcherTypes() {
        return EnumSet.of(DispatcherType.REQUEST, DispatcherType.ASYNC, DispatcherType.ERROR);
    }

    @Override
    public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain)
            throws ServletException, IOException {
        var state = (RequestSession) request.getAttribute(RequestSession.ATTRIBUTE);
        if (state == null) {
            var wrapper = new Response((HttpServletRequest) request, (HttpServletResponse) response);
            state = wrapper.state;
            request.setAttribute(RequestSession.ATTRIBUTE, state);
            response = wrapper;
        }

        Session previous = LianaSessions.swap(state.session);
        try {
            chain.doFilter(request, response);
        } finally {
            LianaSessions.swap(previous);
            if (!request.isAsyncStarted()) {
                state.save();
            }
        }
    }

    private final class Response extends HttpServletResponseWrapper implements RequestSession.Exchange {
        final RequestSession state;
        private final HttpServletRequest request;

        Response(HttpServletRequest request, HttpServletResponse response) {
            super(response);
            this.request = request;
            state = new RequestSession(client, properties, this);
        }

        @Override
        public String requestHeader(String name) {
            return request.getHeader(name);
        }

        @Override
        public String requestCookie(String name) {
            var cookies = request.getCookies();
            if (cookies == null) {
                return null;
            }
            for (var cookie : cookies) {
                if (cookie.getName().equals(name)) {
                    return cookie.getValue();
                }
            }
            return null;
        }

        @Override
        public boolean isSecure() {
            return request.isSecure();
        }

        @Override
        public void reset() {
            super.reset();
            state.onReset();
        }

        @Override
        public ServletOutputStream getOutputStream() throws IOException {
            state.save();
            return super.getOutputStream();
        }

        @Override
        public PrintWriter getWriter() throws IOException {
            state.save();
            return super.getWriter();
        }

        @Override
        public void flushBuffer() throws IOException {
            state.save();
            super.flushBuffer();
        }

        @Override
        public void sendError(int status) throws IOException {
            state.save();
            super.sendError(status);
        }

        @Override
        public void sendError(int status, String message) throws IOException {
            state.save();
            super.sendError(status, message);
        }

        @Override
        public void sendRedirect(String location) throws IOException {
            state.save();
            super.sendRedirect(location);
        }
    }
}
