package com.example.likes;

import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.support.converter.StringJacksonJsonMessageConverter;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.util.backoff.FixedBackOff;

/** The like service that docs/spring.md describes. */
@SpringBootApplication
@EnableScheduling
public class LikesApplication {
    private static final Logger log = LoggerFactory.getLogger(LikesApplication.class);

    public static void main(String[] args) {
        SpringApplication.run(LikesApplication.class, args);
    }

    /** Decodes the sink's JSON events, and ignores the fields that the listener does not declare. */
    @Bean
    StringJacksonJsonMessageConverter eventConverter() {
        return new StringJacksonJsonMessageConverter();
    }

    /**
     * Retries an event until it is handled. Spring's default skips it after ten attempts, so an outage of the
     * database would lose notifications. A record that cannot be decoded is still logged and skipped.
     */
    @Bean
    DefaultErrorHandler eventErrorHandler() {
        var handler = new DefaultErrorHandler(new FixedBackOff(1000, FixedBackOff.UNLIMITED_ATTEMPTS));
        handler.setRetryListeners((record, e, attempt) -> log.warn("Attempt {} to handle an event failed", attempt, e));
        return handler;
    }
}
