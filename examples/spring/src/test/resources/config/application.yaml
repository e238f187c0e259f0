# The tests use these settings in addition to those of the service.
spring.datasource.url: jdbc:h2:mem:likes
likes.feed-timeout: 30s # A busy machine must not cause a page without counts.
