package shard

import (
	"strings"
	"time"
)

// Leader returns the ID of the leader's node, or "" if it is unknown, and the staleness of this
// replica: all writes acknowledged more than age ago are visible here. The age is 0 on the leader.
// A partitioned leader may underestimate it by one heartbeat timeout. Leader is cheap enough to
// call for every read.
func (s *Shard) Leader() (node string, age time.Duration) {
	_, id := s.raft().LeaderWithID()
	switch {
	case id == "":
		return "", s.fsm.freshness.age()
	case string(id) == s.replica && s.proposer.openTerm.Load() != 0:
		return s.node.identity.nodeID, 0
	}
	return NodeOf(string(id)), s.fsm.freshness.age()
}

// NodeOf returns the node ID that is part of a replica ID.
func NodeOf(replica string) string {
	if i := strings.LastIndexByte(replica, '-'); i >= 0 {
		return replica[:i]
	}
	return replica
}
