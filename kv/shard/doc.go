// Package shard replicates state machines with Raft. A Node hosts many shards. Each shard is one
// Raft group whose kv.StateMachine keeps its state in a shared kv.Store. DESIGN.md explains
// the design, and package internal/override lists every change to the behavior of hashicorp/raft.
//
// # Durability
//
// The Raft log is the write-ahead log. It is synced before an entry commits, so the state is
// written without a sync and replayed after a crash. The applied index is written in the same
// batch as the data, so no entry takes effect twice. The indexes are ordered as follows, and the
// log is truncated only below the durable index:
//
//	durable ≤ written ≤ applied ≤ commit ≤ last
//
//	durable  last entry in the flushed part of the state store
//	written  last entry written to the state store
//	applied  last entry applied to the machine
//	commit   last entry known to be committed
//	last     last entry in the log
//
// A leader's term is open once it has applied its first entry of that term. Only then does it
// accept proposals and linearizable reads.
//
// # Formats
//
// Sizes are in bytes, and fixed-size integers are big-endian. The state store holds these rows:
//
//	FE 00              identity   version [1] | incarnation [8] | node ID
//	FE 01 | shard [4]  replica    version [1] | origin [1] | replica number [8]
//	FE 02 | shard [4]  applied    a snapshot.Applied
//	FE 03 | shard [4]  installed  version [1] | index [8] | term [8]
//
// The log store and the stable store each hold a copy of the identity. The payload of a Raft
// command entry uses uvarints, with times in microseconds:
//
//	version [1] | kind [1] | term | log time | time in term | n | n × (length | command)
//
// Kind 1 carries commands, kind 2 opens a term, and kind 3 only advances the clocks. The entry's
// extensions hold the leader's applied index as a uvarint.
//
// # Lock order
//
//	Node.replicaMu -> Node.mu
//	Node.replicaMu -> fsm.mu -> locks of the machine -> queue.mu
//	proposer.lock -> fsm.mu
//
// The machine is called with fsm.mu held. It may call ProposeAsync, but must not wait for a
// proposal, call ReadIndex or close the shard.
package shard
