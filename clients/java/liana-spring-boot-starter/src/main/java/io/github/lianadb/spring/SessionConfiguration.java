package io.github.lianadb.spring;

import io.github.lianadb.client.LianaClient;
import java.util.Arrays;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.web.filter.GenericFilterBean;
import org.springframework.web.servlet.config.annotation.WebMvcConfigurer;

/** Gives each request of a servlet application a session. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
class SessionConfiguration {
    /** The filter precedes Spring Security, whose order is -100, so that login handlers can use the session. */
    private static final int FILTER_ORDER = -110;

    @Bean
    static AsyncSessionPostProcessor lianaAsyncSessionPostProcessor() {
        return new AsyncSessionPostProcessor();
    }

    @Bean
    FilterRegistrationBean<?> lianaSessionFilter(LianaClient client, LianaProperties properties) {
        // An invalid cookie name or domain must fail at startup instead of after the first write.
        RequestSession.formatCookie(properties.cookie(), "", false);

        FilterRegistrationBean<?> registration = new FilterRegistrationBean<>();
        registration.setName("lianaSessionFilter");
        registration.setOrder(FILTER_ORDER);
        // The types of these properties depend on the version of Spring Boot, so they are set by name.
        var bean = new BeanWrapperImpl(registration);
        if (springUsesJavax()) {
            bean.setPropertyValue("filter", new JavaxSessionFilter(client, properties));
            bean.setPropertyValue("dispatcherTypes", JavaxSessionFilter.dispatcherTypes());
        } else {
            bean.setPropertyValue("filter", new JakartaSessionFilter(client, properties));
            bean.setPropertyValue("dispatcherTypes", JakartaSessionFilter.dispatcherTypes());
        }
        return registration;
    }

    /** The class path does not decide this, because many applications have both servlet APIs. */
    private static boolean springUsesJavax() {
        return Arrays.stream(GenericFilterBean.class.getInterfaces())
                .anyMatch(type -> type.getName().equals("javax.servlet.Filter"));
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(WebMvcConfigurer.class)
    static class MvcConfiguration {
        @Bean
        WebMvcConfigurer lianaWebMvcConfigurer() {
            return new SessionMvcConfigurer();
        }
    }
}
