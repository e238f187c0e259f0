liana:
  addresses: 127.0.0.1:7400

likes:
  topic: liana.changes
  feed-timeout: 1s # After this time, the feed is shown without counts.
  migration-mode: TABLE # See DualWrites.
  copy-timeout: 2s # An outage of Liana delays each like by this time while it is copied.

server:
  address: 127.0.0.1 # The service trusts the X-User header, so it must not be reachable from outside.

spring:
  application.name: likes
  datasource:
    # By default, H2 delays its writes, so a crash could lose a row whose Kafka offset is committed.
    url: jdbc:h2:file:./notifications;WRITE_DELAY=0
  sql.init.mode: always
  mvc.problemdetails.enabled: true
  kafka:
    bootstrap-servers: 127.0.0.1:9092
    listener.auto-startup: false # Only the notifications need Kafka. Set it to true once the sink runs.
    consumer:
      group-id: like-notifications
      auto-offset-reset: earliest

management:
  observations.enable.tasks.scheduled: false # Each poll of the outbox would start a trace.
  endpoint.health:
    show-details: always
    # By default, Spring reports UP and 200 even if a component is UNKNOWN.
    status:
      order: down, out-of-service, unknown, up
      http-mapping: {down: 503, out-of-service: 503, unknown: 503}
