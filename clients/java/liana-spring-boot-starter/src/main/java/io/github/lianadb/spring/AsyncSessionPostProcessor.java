package io.github.lianadb.spring;

import io.github.lianadb.client.Session;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.scheduling.annotation.AsyncAnnotationAdvisor;

/**
 * Passes the caller's session to {@code @Async} methods. Spring's advisor continues an invocation on another thread, so
 * an interceptor before it stores the session in the invocation, and one after it binds the session to that thread.
 * This works with every executor, whereas a TaskDecorator would compete with that of the application.
 *
 * <p>The class must not implement Ordered, so that it runs after the processor that adds Spring's advisor.
 */
final class AsyncSessionPostProcessor implements BeanPostProcessor {
    private static final String ATTRIBUTE = Session.class.getName();
    private static final MethodInterceptor CAPTURE = AsyncSessionPostProcessor::capture;
    private static final MethodInterceptor BIND = AsyncSessionPostProcessor::bind;

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        Object target = bean;
        while (target instanceof Advised proxy) {
            surroundAsyncAdvisor(proxy);
            target = AopProxyUtils.getSingletonTarget(proxy);
        }
        return bean;
    }

    private static void surroundAsyncAdvisor(Advised proxy) {
        for (var advisor : proxy.getAdvisors()) {
            if (advisor instanceof AsyncAnnotationAdvisor async && proxy.indexOf(CAPTURE) < 0) {
                int index = proxy.indexOf(async);
                proxy.addAdvisor(index + 1, new DefaultPointcutAdvisor(async.getPointcut(), BIND));
                proxy.addAdvisor(index, new DefaultPointcutAdvisor(async.getPointcut(), CAPTURE));
            }
        }
    }

    private static Object capture(MethodInvocation invocation) throws Throwable {
        ((ProxyMethodInvocation) invocation).setUserAttribute(ATTRIBUTE, LianaSessions.current());
        return invocation.proceed();
    }

    private static Object bind(MethodInvocation invocation) throws Throwable {
        var session = (Session) ((ProxyMethodInvocation) invocation).getUserAttribute(ATTRIBUTE);
        Session previous = LianaSessions.swap(session);
        try {
            return invocation.proceed();
        } finally {
            LianaSessions.swap(previous);
        }
    }
}
