// Package spring tests the example service in docs/examples/spring against three Liana nodes, Redis
// and Kafka. The test needs the service's jar, so it runs only if LIANA_CLIENTS is 1. Run it with
// "make test-clients".
package spring
