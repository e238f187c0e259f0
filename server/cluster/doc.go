// Package cluster manages a node's membership in its cluster and the placement of replicas.
//
// The cluster map (package catalog) holds the desired placement. The Raft configuration of each shard
// is the actual placement. Member assembles the components that connect the two:
//
//   - catalogClient follows the map and proposes edits. The last map is saved to a file, so a node can
//     start while the catalog has no leader.
//   - reconciler runs on the catalog leader and changes the Raft groups.
//   - localReplicas creates and destroys this node's replicas. service exposes it to other nodes.
//   - admin, schemaManager and keyManager implement operator commands.
//   - Packages clustercheck and clusterbackup implement checks and backups.
//
// # Moving a replica
//
// The planner records a move in the map. Twice per second, the reconciler polls all nodes and takes
// one step per shard: it adds a learner, promotes it after it has caught up, transfers leadership
// if necessary, and removes the old voter. It then finishes the move in the map and destroys the
// old replica. A group grows from one voter to three by promoting two learners back to back,
// because hashicorp/raft has no joint consensus.
//
// A failed replica is removed from its group before it is destroyed. Its replacement has a new ID, so
// it cannot vote under an old configuration with an empty log.
//
// # Read replicas
//
// A read replica is a learner that is not meant to be promoted. readReplicaPolicy records in the map which
// nodes should have them, and the reconciler adds them while the shard's voters need no change. Moving a
// voter to such a node only promotes the learner. A split copies the read replicas along with the voters.
//
// # Regions
//
// A standby region holds read replicas of every shard and of the catalog, which standbyPolicy places. They are
// learners like any other, so no commit waits for them. A planned switch only changes the primary region in
// the map. The moves that follow promote those learners, and demote the old voters instead of removing them.
//
// # Automatic splits
//
// Every node measures its replicas (loadMeter) and includes the result in its status report. On the
// catalog leader, splitPolicy turns the reports and the time into decisions, and autoSplitter starts
// them like manual splits. Shards cannot be merged, so a missing report never causes a split.
// Measurements are not replicated, and no state machine reads them.
//
// # Gateways
//
// A node without the storage role deletes its own entry from the map when it stops. The reconciler
// deletes the entry if the node is unreachable for too long. A running node whose entry is missing
// registers again, so deleting a gateway by mistake is harmless.
//
// After a permanent loss of quorum, Promotion.Plan computes the recovery, which starts a new epoch.
package cluster
