// Package datadir creates, validates and locks a node's data directory.
//
//	LIANA     identity file (JSON, mode 0600)
//	LOCK      locked with flock while the directory is open
//	MAP       last known cluster map
//	state/    store for the state of all shards
//	log/      store for the Raft logs
//	raft.db   term and vote of each Raft group
//
// The identity file is written before any data. A directory with data but no identity file is
// therefore rejected. Giving it a new identity would let a node vote under a new ID with old data.
// These fields of the file never change:
//
//	format      version of the stored formats; see Format
//	cluster_id  UUID of the cluster
//	node_id     UUID of the node
//	token_key   32 bytes in base64; the secret that signs client tokens
//	shards      initial number of shards
//	created     RFC 3339, UTC
//	joined      true if the node joined an existing cluster
//
// The remaining fields change with the cluster's recoveries, and are omitted if they are zero. See [EpochState].
//
//	epoch          the epoch of the node's data
//	recovering     true while a recovery is changing the node's replicas
//	superseded_by  a later epoch that the node has met
package datadir
