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
// # Regions
//
// The planner places voters only in Map.PrimaryRegion. Every other region is a standby, and has only read
// replicas. Changing the primary region makes the planner move the voters one at a time. Each move promotes
// a read replica and demotes a voter, so it copies no data.
//
// # Encoding
//
// Every row value, delta and command is the format version, 3, followed by a message of package
// proto/catalog/v1: a Map, a Delta and a Command, respectively. The file is
//
//	"LIANAMAP" | [1] file version 1 | [4] CRC-32C of the rest | delta since version 0
//
// where [n] stands for n bytes and integers are big-endian. Each row in the state store holds a part
// of the map, so that an edit writes only what it changed. Merging all rows gives the whole map.
//
//	FF F1 'n' | node ID       one node
//	FF F1 's' | [4] shard ID  one shard; the catalog has ID FFFFFFFF, first slot 1 and last slot 0
//	FF F1 'y'                 schema text
//	FF F1 'k'                 API keys, once any have been set
//	FF F1 'm'                 all other fields
package catalog
