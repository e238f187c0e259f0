// Package snapshot streams the state of a shard to another replica.
//
// The rows travel on a dedicated connection, and the receiver builds tables from them as they
// arrive. The sender then passes a small Handle through Raft's InstallSnapshot, which tells the
// receiver to install the tables. They are discarded if the connection closes before that.
//
// A receiver rejects a snapshot for which its Staging has no place, and Raft offers a newer one later.
//
// # Protocol
//
// The sender writes a header block and waits for a response. It then writes blocks of rows in key
// order, ends with an empty block, and waits for a second response. Sizes are in bytes, and
// fixed-size integers are big-endian.
//
//	block:     n [4] | CRC-32C [4] | content [n]
//	header:    version [1] | ID [8] | term [8] | size [8] | n [1] | start key [n] | n [1] | end key [n] | applied
//	row:       n uvarint | key [n] | n uvarint | value [n]
//	response:  code [1] | n [1] | reason for rejection [n]
//	handle:    version [1] | ID [8] | applied
//	applied:   version [1] | Index, Term, Now, Elapsed, TermBase, ConfigurationIndex [8 each] | terms | Configuration
//	history:   Index uvarint | terms
//	terms:     n uvarint | n × (Term, Index, Previous, Checksum [uvarint each])
package snapshot
