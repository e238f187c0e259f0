// Package node assembles a Liana node from its components and runs it in the current process.
//
// Call [Start] with a modified [DefaultConfig], wait with [Node.WaitReady], and stop the node with
// [Node.Close]. A process can run several nodes. Signals, exit codes and other process-wide state
// are left to the caller.
//
// # Startup and shutdown
//
// A node opens its listeners first. A port conflict therefore leaves no data directory behind, and
// a node that is replaying its log appears alive but not ready. It then opens the data directory,
// the storage engines, the catalog, the replicas, the router and the caches, and closes them in
// reverse order. Every acknowledged write is in the synced Raft log, so it is safe to exit the
// process without waiting for Close.
//
// # Epochs
//
// The epoch of running components never changes. To take part in a promotion, or to follow the cluster to
// a later epoch as a gateway, a node closes all of them and opens them again on the same ports. It keeps
// its data directory locked meanwhile, and [Node.Wait] does not return.
//
// # Cluster membership
//
// A node with an empty data directory joins a cluster through the addresses in cluster.join. It
// creates one only at an operator's request (see emptyNode), unless it is standalone. A gateway may
// run without a data directory. It then joins with a new ID at every start.
//
// A node with data finds its peers in its saved cluster map. If that map is corrupt, the node
// reloads it from its catalog replica or from a peer. It never bootstraps again, because that would
// create empty duplicates of shards that have moved elsewhere.
package node
