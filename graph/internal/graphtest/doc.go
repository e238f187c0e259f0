// Package graphtest provides the reference model, fixtures and state machine helpers that the tests
// of the graph packages share.
package graphtest
