package io.github.lianadb.spring;

import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.Session;
import jakarta.servlet.DispatcherType;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletOutputStream;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import java.io.PrintWriter;
import java.util.EnumSet;

/** Binds a {@link RequestSession} on Spring Boot 3 and 4. Make each change in {@link JavaxSessionFilter} too. */
final class JakartaSessionFilter implements Filter {
    private final LianaClient client;
    private final LianaProperties properties;

    JakartaSessionFilter(LianaClient client, LianaProperties properties) {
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

        @Override
        public void sendRedirect(String location, int status) throws IOException {
            state.save();
            super.sendRedirect(location, status);
        }

        @Override
        public void sendRedirect(String location, boolean clearBuffer) throws IOException {
            state.save();
            super.sendRedirect(location, clearBuffer);
        }

        @Override
        public void sendRedirect(String location, int status, boolean clearBuffer) throws IOException {
            state.save();
            super.sendRedirect(location, status, clearBuffer);
        }
    }
}
