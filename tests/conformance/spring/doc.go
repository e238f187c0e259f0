// Package spring tests the example service in examples/spring against three Liana nodes, Redis
// and Kafka, and against a cluster that it sets up as docs/production.md describes.
//
// The tests need the service's jar, so they run only if LIANA_CLIENTS is 1. Run them with
// "make test-clients".
package spring
