// Package arch contains only tests. They enforce the project's rules on the source tree: allowed
// imports, plain code, deterministic state machines, package comments and working links. With
// LIANA_TOUR=1, they also run the commands in the documentation against a real server.
package arch
