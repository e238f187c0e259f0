// Package client is the Go client for Liana.
//
// Create one [Client] per process with [New]. Use a [Session] per user, so that users always see
// their own writes. [Conn] gives the generated gRPC stubs the same balancing and retries.
//
// # Multiplexing
//
// A client sends concurrent edge and counter calls together on shared streams. A call waits only for
// goroutines that have just received a response and are about to run, and never for a timer. Each call
// keeps its own deadline and error. Requests above 32 KiB and calls with gRPC metadata or call options
// use plain unary gRPC. See Config.DisableMultiplexing.
//
// # Read routing
//
// A node gets a streak of up to 32 reads or 100 ms, so that concurrent reads share a message. A node that
// takes this client's writes gets fewer streaks.
//
// A read that takes three times as long as is usual for its method, and at least 20 ms, is also sent
// to another node. If that node answers first, the slow one is avoided for half a second. Beyond a
// burst of 64, at most 5% of the reads are hedged in this way. Streams and calls with gRPC call
// options are not hedged.
//
// # Write routing
//
// A node that leads the shard of a write says so in its response. The client then sends the writes of
// that shard to this node, which saves a forward. It balances them again after a response without the
// hint or a temporary error. List all storage nodes in Config.Addrs to benefit from this.
//
// # Read routing
//
// Storage nodes announce which slots they serve. If the data is divided among them, the client sends a feed
// page to a replica of its viewer's shard. It routes ListEdges, HasEdge and GetEdge in the same way. Hedges and
// retries use the other replicas. Any node can serve any read, so an outdated announcement fails no call.
// Announcements arrive on the multiplexed stream, so a client that does not multiplex does not route reads.
//
// # Failover
//
// Calls are balanced over the nodes that are ready. If a node stops responding while another one
// responds, its calls move to another node after about 1.5 seconds. A slow call on a responsive
// node is not interrupted. Give calls a deadline of 5 seconds or more to outlast an election.
//
// If all connections fall silent but a new one works, the client replaces them in about the same time. Behind a
// proxy that balances calls, it notices a paused node by its unanswered health checks. For the next minute, it
// retries reads and writes with an ID if an attempt takes half a second.
//
// While the whole cluster is down, up to Config.MaxWaitingCalls calls wait for it. If only some shards are
// down, the calls that need them fail promptly with [ErrUnavailable] and the reason SHARD_DOWN.
//
// # Retries
//
// Temporary failures are retried with exponential backoff and jitter until the context's deadline,
// for at most 5 minutes. Edge and counter writes get a writer ID, so they are applied once and
// a retry returns the original result. The ID contains the time, so the client's clock must be
// within a few minutes of the servers' clocks.
//
// A write that is not safe to repeat, such as a toggle or a conditional write without an ID, is
// retried only if it certainly had no effect. If a write fails and any attempt may have been applied,
// the error matches [ErrOutcomeUnknown].
//
// Failed items of a batch are retried too, unless that would reorder the writes of one source vertex
// or counter.
package client
