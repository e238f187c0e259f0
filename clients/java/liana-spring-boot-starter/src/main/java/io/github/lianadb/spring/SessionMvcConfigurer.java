package io.github.lianadb.spring;

import io.github.lianadb.client.Session;
import java.util.List;
import java.util.concurrent.Callable;
import org.springframework.core.MethodParameter;
import org.springframework.ui.ModelMap;
import org.springframework.web.bind.support.WebDataBinderFactory;
import org.springframework.web.context.request.NativeWebRequest;
import org.springframework.web.context.request.WebRequest;
import org.springframework.web.context.request.WebRequestInterceptor;
import org.springframework.web.context.request.async.CallableProcessingInterceptor;
import org.springframework.web.context.request.async.WebAsyncUtils;
import org.springframework.web.method.support.HandlerMethodArgumentResolver;
import org.springframework.web.method.support.ModelAndViewContainer;
import org.springframework.web.servlet.config.annotation.InterceptorRegistry;
import org.springframework.web.servlet.config.annotation.WebMvcConfigurer;

/** Passes the session to a handler's {@link Session} parameter, and to a {@link Callable} that a handler returns. */
final class SessionMvcConfigurer implements WebMvcConfigurer {
    @Override
    public void addArgumentResolvers(List<HandlerMethodArgumentResolver> resolvers) {
        resolvers.add(new SessionResolver());
    }

    @Override
    public void addInterceptors(InterceptorRegistry registry) {
        registry.addWebRequestInterceptor(new SessionCapturer());
    }

    private static final class SessionResolver implements HandlerMethodArgumentResolver {
        @Override
        public boolean supportsParameter(MethodParameter parameter) {
            return parameter.getParameterType() == Session.class;
        }

        @Override
        public Session resolveArgument(MethodParameter parameter, ModelAndViewContainer container,
                NativeWebRequest request, WebDataBinderFactory binders) {
            Session session = LianaSessions.current();
            if (session == null) {
                throw new IllegalStateException("the request has no Liana session; pass it through lianaSessionFilter");
            }
            return session;
        }
    }

    /** Captures the session early, because a Callable can start after the server has reused the request object. */
    private static final class SessionCapturer implements WebRequestInterceptor {
        @Override
        public void preHandle(WebRequest request) {
            var binder = new SessionBinder(LianaSessions.current());
            WebAsyncUtils.getAsyncManager(request).registerCallableInterceptor(SessionBinder.class, binder);
        }

        @Override
        public void postHandle(WebRequest request, ModelMap model) {}

        @Override
        public void afterCompletion(WebRequest request, Exception error) {}
    }

    private static final class SessionBinder implements CallableProcessingInterceptor {
        private final Session session;
        private Session previous;

        SessionBinder(Session session) {
            this.session = session;
        }

        @Override
        public <T> void preProcess(NativeWebRequest request, Callable<T> task) {
            previous = LianaSessions.swap(session);
        }

        @Override
        public <T> void postProcess(NativeWebRequest request, Callable<T> task, Object result) {
            LianaSessions.swap(previous);
        }
    }
}
