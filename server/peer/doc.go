// Package peer implements communication between the nodes of a cluster.
//
// A Server accepts Raft and gRPC connections on one port and distinguishes them by their first byte.
// TLS, if configured, wraps both. The port does not check API keys, so without TLS anyone who can reach
// it has full access. Package node therefore does not leave such a port open in a cluster that has keys.
//
// A Client forwards requests to one node, which serves them from its own replicas or returns a redirect.
// Small requests share a callmux stream, because gRPC's per-call overhead would otherwise dominate their
// cost. reads.go, writes.go and control.go each contain both sides of one class of requests.
//
// # Versions and epochs
//
// A member of a cluster starts each connection with an offer of protocol versions and a greeting, which the other
// node answers with its own. Nodes that have no version in common refuse each other. [Fence] describes how the
// greetings are compared. Strings have a one-byte length.
//
//	offer:     magic | oldest version [1] | newest version [1]
//	greeting:  magic | version [1] | cluster ID | epoch as text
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
//
// # Broken links
//
// Raft, the router, the outboxes and the leader balancer all assume that a node is either reachable from
// every other node or from none. A Pool maintains that assumption below them, by choosing one of three
// paths for all of its connections to a node:
//
//   - Direct: this node dials the other one.
//   - Reverse: the other node dials this one on request, and the two ends then swap roles. This covers
//     a blocked port and a node that cannot dial out. The requests travel on a control connection, which
//     every node keeps open to every other.
//   - Relayed: a third node copies the bytes. This covers a link that is broken in both directions. Each
//     half is direct or reverse and has its own TLS session.
//
// These paths are symmetric: if A can reach B, then B can reach A. A follower that hears from its leader
// can therefore forward requests to it, and a leader that keeps its quorum can be reached by that quorum.
// Safety does not depend on the path, because each protocol checks the identity of the final node.
//
// A late liveness probe, a closed control connection and a slow or failed dial all start a search. The
// path changes only if a new connection works on another path and then fails on the current one. Any
// dial that succeeds on the current path ends the search. The pool returns to the direct path after that
// has passed several tests in a row.
//
// A change leaves the old connections open for a minute, because replacing them at once would cost a busy
// node hundreds of TLS handshakes. The liveness probes on the old path continue during that time, and the
// Raft connections are closed as soon as one fails. Relayed Raft connections are closed at once.
//
// The search runs while the probe is still waiting. If a link silently drops all packets, another path
// is therefore ready when the probe fails, which is at most two seconds after the fault. The router's
// retries last longer than that, so the calls that were in flight succeed on the new path.
//
// Tests, control connections, reverse connections and relayed connections start with a link request.
// Strings have a one-byte length.
//
//	request:   magic | version [1] | operation [1] | sender's node ID | target's node ID
//	response:  reason for rejection, or the empty string
package peer
