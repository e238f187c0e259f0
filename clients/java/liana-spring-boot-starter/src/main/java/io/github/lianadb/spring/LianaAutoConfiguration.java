package io.github.lianadb.spring;

import io.github.lianadb.client.Liana;
import io.github.lianadb.client.LianaClient;
import java.util.Optional;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Primary;
import org.springframework.core.env.Environment;

/**
 * Provides a {@link LianaClient}, and a {@link Liana} that sees its caller's writes. That bean uses the session of the
 * current servlet request, and reads linearizably if there is none. With Spring Boot Actuator, this class also adds the
 * health indicator "liana" and observes all calls.
 *
 * <p>A test slice, such as {@code @WebMvcTest}, needs {@code @ImportAutoConfiguration(LianaAutoConfiguration.class)}.
 *
 * <p>The same jar runs on Spring Boot 2.7, 3 and 4. Each API that differs among them is confined to a class that is
 * loaded only if the application has that API.
 */
@AutoConfiguration
@EnableConfigurationProperties(LianaProperties.class)
@Import({ActuatorHealthConfiguration.class, Boot4HealthConfiguration.class, SessionConfiguration.class})
public class LianaAutoConfiguration {
    @Bean
    @ConditionalOnMissingBean
    LianaClient lianaClient(LianaProperties properties, MicrometerObserver observer, Environment environment,
            ObjectProvider<LianaClientCustomizer> customizers) {
        var builder = LianaClient.builder(properties.addresses())
                .maxStaleness(properties.maxStaleness())
                .timeout(properties.timeout())
                .apiKey(properties.apiKey())
                .allowInsecureApiKey(properties.allowInsecureApiKey())
                .multiplexing(properties.multiplexing())
                .observer(observer);
        maxWaitingCalls(properties.maxWaitingCalls(), environment).ifPresent(builder::maxWaitingCalls);
        if (properties.tls().ca() != null) {
            builder.tls(properties.tls().ca().toPath());
        } else if (properties.tls().enabled()) {
            builder.tls();
        }
        customizers.orderedStream().forEach(customizer -> customizer.customize(builder));
        return builder.build();
    }

    /** The client's default fits Tomcat's default pool. For another size, it leaves a third of the threads free. */
    static Optional<Integer> maxWaitingCalls(Integer configured, Environment environment) {
        Integer threads = environment.getProperty("server.tomcat.threads.max", Integer.class);
        if (configured != null || threads == null) {
            return Optional.ofNullable(configured);
        }
        return Optional.of(Math.max(1, threads * 2 / 3));
    }

    /** The bean is primary, because the client is also a {@link Liana}. */
    @Bean
    @Primary
    Liana currentSessionLiana(LianaClient client) {
        return client.withSessions(LianaSessions::current);
    }

    @Bean
    MicrometerObserver lianaCallObserver(BeanFactory beans) {
        return new MicrometerObserver(beans);
    }
}
