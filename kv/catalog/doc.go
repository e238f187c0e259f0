// Package catalog stores the cluster map and plans the placement of replicas.
//
// The catalog is a Raft group that stores cluster metadata and owns no hash slots. Machine is its
// state machine, Map is its state, and each Edit is a command. The map records the desired
// placement. The Raft configuration of each shard determines who actually votes. Every node keeps
// the latest map in a MapCache and a File.
//
// Each node and shard records the map version that last changed it. An edit therefore conflicts
// only with changes to its own target, and a Delta holds only the nodes and shards that changed
// after a given version.
//
// The planner (MakePlan, StartableSteps, PreferredLeaders) consists of pure functions of a Map and
// a ClusterStatus. The state machine does not use it, so it can change between releases. It counts
// all replicas equally, regardless of size or load. Package server/cluster executes its plans.
//
// # Encoding
//
// Fixed-size integers are big-endian and varints are minimal, so each message has one encoding.
// [n] stands for n bytes. Every row value, delta and command starts with the format version, 2.
//
//	delta    uvarint base | header | bytes schema, if changed | uvarint n | n nodes by ID
//	         | uvarint n | n shards, the catalog first and then by slot | keys, if changed
//	command  [1] kind | uvarint expected version | body (see edit.go)
//	file     "LIANAMAP" | [1] file version 1 | [4] CRC-32C of the rest | delta since version 0
//
// The rows in the state store are:
//
//	FF F1 'm'                 header
//	FF F1 'n' | node ID       node
//	FF F1 's' | [4] shard ID  shard; the catalog has ID FFFFFFFF, first slot 1 and last slot 0
//	FF F1 'y'                 schema text
//	FF F1 'k'                 keys, once any have been set
//
// They are built from these parts:
//
//	header   uvarint version | bytes cluster ID | [8] timeline | uvarint feature level
//	         | uvarint settings version | uvarint replication, plus 8 while bootstrapping,
//	         plus 16 after a backup, plus 32 after a node deletion | bytes page key
//	         | uvarint last backup time | uvarint deletion version (each only if flagged)
//	node     id | uvarint changed | [8] incarnation | [1] roles: 1 gateway, 2 storage
//	         | [1] NodeState | uvarint feature level
//	         | bytes peer address | bytes gRPC address | bytes zone
//	shard    uvarint ID | uvarint changed | uvarint first slot | uvarint last slot
//	         | uvarint n | n × (id | number) | [1] flags: 1 move, 2 split, 4 generation, 8 next
//	         | move | id of the next node | split | uvarint generation (each only if flagged)
//	move     optional from | optional to | number
//	split    uvarint first slot of the child | uvarint child ID
//	keys     uvarint version | bytes text
//	number   [1] 0, or 1 and [8] the numeric suffix of a replica ID
//	optional [1] 0, or 1 and an id
//	id       uvarint k for the message's k-th node ID, or 0 and bytes for a new one
//	bytes    uvarint n | [n]
package catalog
