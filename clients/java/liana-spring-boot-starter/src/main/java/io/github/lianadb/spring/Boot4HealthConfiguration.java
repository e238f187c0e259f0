package io.github.lianadb.spring;

import io.github.lianadb.client.Liana;
import io.github.lianadb.client.LianaClient;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Adds the health indicator on Spring Boot 4. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(ConditionalOnEnabledHealthIndicator.class)
class Boot4HealthConfiguration {
    @Bean
    @ConditionalOnEnabledHealthIndicator("liana")
    @ConditionalOnMissingBean(name = "lianaHealthIndicator")
    HealthIndicator lianaHealthIndicator(LianaClient client, LianaProperties properties) {
        Liana liana = client.withTimeout(properties.healthTimeout());
        return () -> {
            var report = HealthReport.check(liana);
            return Health.status(report.status()).withDetails(report.details()).build();
        };
    }
}
