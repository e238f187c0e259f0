// Package statemachine defines the contract between a shard and the state machine that it
// replicates. It does not depend on Raft or on networking.
//
// A machine must be deterministic. Its state must depend only on the entries that it has applied,
// and never on a clock, randomness or map iteration order.
package statemachine
