package io.github.lianadb.spring;

import io.github.lianadb.client.LianaClient;
import io.github.lianadb.client.Session;
import jakarta.servlet.http.HttpServletRequest;
import java.util.List;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.actuate.autoconfigure.health.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.MethodParameter;
import org.springframework.web.bind.support.WebDataBinderFactory;
import org.springframework.web.context.request.NativeWebRequest;
import org.springframework.web.method.support.HandlerMethodArgumentResolver;
import org.springframework.web.method.support.ModelAndViewContainer;
import org.springframework.web.servlet.config.annotation.WebMvcConfigurer;

/**
 * Provides a {@link LianaClient}. With Spring Boot Actuator, it adds the health indicator "liana". With Spring MVC, it
 * passes the user's {@link Session} to each handler that declares a parameter of that type.
 */
@AutoConfiguration
@EnableConfigurationProperties(LianaProperties.class)
public class LianaAutoConfiguration {
    @Bean
    @ConditionalOnMissingBean
    LianaClient lianaClient(LianaProperties properties, ObjectProvider<LianaClientCustomizer> customizers) {
        var builder = LianaClient.builder(properties.addresses()).timeout(properties.timeout())
                .apiKey(properties.apiKey()).allowInsecureApiKey(properties.allowInsecureApiKey())
                .multiplexing(properties.multiplexing());
        if (properties.tls().ca() != null) {
            builder.tls(properties.tls().ca().toPath());
        } else if (properties.tls().enabled()) {
            builder.tls();
        }
        customizers.orderedStream().forEach(customizer -> customizer.customize(builder));
        return builder.build();
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(ConditionalOnEnabledHealthIndicator.class)
    static class HealthConfiguration {
        @Bean
        @ConditionalOnEnabledHealthIndicator("liana")
        @ConditionalOnMissingBean(name = "lianaHealthIndicator")
        LianaHealthIndicator lianaHealthIndicator(LianaClient client, LianaProperties properties) {
            return new LianaHealthIndicator(client, properties.healthTimeout());
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(WebMvcConfigurer.class)
    @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
    static class SessionConfiguration {
        @Bean
        @ConditionalOnMissingBean
        LianaSessionFilter lianaSessionFilter(LianaClient client, LianaProperties properties) {
            return new LianaSessionFilter(client, properties.cookie());
        }

        @Bean
        WebMvcConfigurer lianaWebMvcConfigurer() {
            return new WebMvcConfigurer() {
                @Override
                public void addArgumentResolvers(List<HandlerMethodArgumentResolver> resolvers) {
                    resolvers.add(new SessionResolver());
                }
            };
        }
    }

    private static final class SessionResolver implements HandlerMethodArgumentResolver {
        @Override
        public boolean supportsParameter(MethodParameter parameter) {
            return parameter.getParameterType() == Session.class;
        }

        @Override
        public Session resolveArgument(MethodParameter parameter, ModelAndViewContainer container,
                NativeWebRequest request, WebDataBinderFactory binders) {
            return LianaSessionFilter.session(request.getNativeRequest(HttpServletRequest.class));
        }
    }
}
