// Package graph defines Liana's data model: vertices, edges, counters, the schema, slots and their
// owners, consistency tokens, request validation and errors. It does no I/O.
//
// # Edges
//
// An edge is stored twice. The forward edge, in the source's Out list, is authoritative. The
// inverse edge, in the destination's In list, follows through an outbox. A symmetric edge has its
// forward edge at the smaller ID, and both endpoints keep it in their Out lists.
//
// # Slots and positions
//
// A vertex hashes to a [Slot], and each shard owns a range of slots. A shard numbers its changes
// with increasing positions. The child of a split continues from its parent's position, so the
// positions of a slot never decrease. A [Token] holds the positions that a client has seen.
//
// # Packages
//
// Package router sends each request to a node that can serve it. There, package store proposes
// writes to the shard's Raft group and serves reads from immutable views. Packages query and watch
// build traversals, set operations and change streams on those reads. Package check verifies and
// repairs the stored data.
package graph
