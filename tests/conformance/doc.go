// Package conformance tests that all clients give the same guarantees. Each scenario is defined once, and
// runs against every client's driver and a cluster of three lianad processes. The drivers run a
// scenario at the same time, each with its own range of IDs, so that they share the waits for faults.
//
// The tests are skipped unless LIANA_CLIENTS is 1. clients/README.md explains how to run them.
package conformance
