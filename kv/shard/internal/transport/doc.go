// Package transport manages the connections between replicas. It does not import Raft.
//
// A Host is the endpoint of a node, and Conns holds the connections of one replica. A connection
// carries Raft RPCs, probes, one snapshot, or the heartbeats or pipelined appends of all groups
// between two nodes.
//
// # Dialing
//
// After an outage, all replicas reconnect at once. If each of them dialed by itself, the TLS handshakes
// would compete for the CPU until all of them timed out and started over. The replicas of a node
// therefore wait in one queue for each peer:
//
//   - A few dials run at a time, and fewer if they are slow. After a failure, one runs after a delay.
//   - A dial continues if its caller gives up, and the connection goes to the newest waiter. In a long
//     queue, the oldest waiter would be too close to its deadline to use it.
//   - A failure is reported to all callers that were waiting when the dial started, and to no others.
//   - Replicas whose handshake was rejected take turns to join the queue again, with a delay that grows
//     until a handshake is accepted. Other replicas do not wait for them, because a rejection often
//     concerns only a target that has not been created yet.
//
// The connections for heartbeats and appends bypass the queue, because all groups depend on them. A node
// dials one of each at a time.
//
// # Formats
//
// In the formats below, sizes are in bytes and fixed-size integers are big-endian.
//
// # Handshake
//
// Every connection starts with a handshake that names its target, so a replica never receives
// messages for another cluster or for its predecessor on the same node. Strings have a one-byte
// length.
//
//	request:   Magic | version [1] | purpose [1] | cluster ID | shard [4] | target ID
//	response:  reason for rejection, or the empty string
//
// # Probes
//
//	request:   sequence [8]
//	response:  sequence | term | open term | applied index | last index | disk delay in nanoseconds [8 each]
//
// # Appends
//
// The response to a request repeats its ID and shard. The requests for one replica are handled in
// order. Integers and string lengths are uvarints, and package override defines the payloads.
//
//	request:   length [4] | ID | shard | target ID | payload
//	response:  length [4] | ID | shard | error, or the empty string | payload
//
// # Heartbeats
//
// Results are in the order of the heartbeats. Integers and string lengths are uvarints.
//
//	request:    length [4] | timestamp | heartbeat...
//	heartbeat:  shard | term | target ID | leader ID | term is open [1] | applied index | commit index | oldest needed
//	response:   length [4] | timestamp | result...
//	result:     00 | term | last index | success [1] | behind [1], or 01 | error
//
// The timestamp is from the responder's clock, and the next request echoes it. This proves to the
// responder that the request's indexes were read after that time, without synchronized clocks.
package transport
