// Package datadir creates, validates and locks a node's data directory.
//
//	LIANA     identity file (JSON, mode 0600)
//	LOCK      locked with flock while the directory is open
//	MAP       last known cluster map
//	state/    store for the state of all shards
//	log/      store for the Raft logs
//	raft.db   term and vote of each Raft group
//
// The identity file is written before any data and never changes. A directory with data but no
// identity file is therefore rejected. Giving it a new identity would let a node vote under a new
// ID with old data. The file has these fields:
//
//	format      version of the stored formats; see Format
//	cluster_id  UUID of the cluster
//	node_id     UUID of the node
//	timeline    16 hex digits; initial ID of the data's history, carried in consistency tokens
//	token_key   32 bytes in base64; the secret that signs client tokens
//	shards      initial number of shards
//	created     RFC 3339, UTC
//	joined      true if the node joined an existing cluster
package datadir
