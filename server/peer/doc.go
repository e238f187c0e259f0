// Package peer implements communication between the nodes of a cluster.
//
// A Server accepts Raft and gRPC connections on one port and distinguishes them by their first byte.
// TLS, if configured, wraps both. The port does not check API keys, so without TLS anyone who can reach
// it has full access.
//
// A Client forwards requests to one node, which serves them from its own replicas or returns a redirect.
// Small requests share a callmux stream, because gRPC's per-call overhead would otherwise dominate their
// cost. reads.go, writes.go and control.go each contain both sides of one class of requests.
//
// # Errors
//
// Errors cross the network as numeric codes, so errors.Is works on the calling node. A request that
// was never sent fails with graph.ErrUnreachable and is safe to retry. A write that was sent but
// got no response fails with kv.ErrOutcomeUnknown. gRPC's own retries are disabled. A stopping
// server finishes the requests in flight and rejects new ones with graph.ErrUnreachable.
//
// Each Client probes its node on a separate connection and fails calls when the node stops responding.
// A per-call timeout could not distinguish a paused node from a long queue.
package peer
