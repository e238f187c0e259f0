package shard

import "context"

// FailUnlessNeeded is like Fail, but keeps the replica running if the other voters do not form a quorum at the
// moment. It then tries to hand over its leadership. FailUnlessNeeded reports whether the replica has stopped. It
// waits for a probe of the other voters.
//
// Replicas that share the damage call it at about the same time. Each one withdraws before it probes, so at least
// one of any two sees that it cannot count on the other.
func (s *Shard) FailUnlessNeeded(err error) (stopped bool) {
	if s.Fault() != nil {
		return true
	}

	undo := s.raft().Withdraw()
	if s.othersHaveQuorum() {
		s.Fail(err)
		return true
	}
	undo()

	s.logger.Error("replica is corrupt, but keeps running because the shard needs it for a quorum", "error", err)
	go s.transferBecause(err.Error(), false)
	return false
}

// othersHaveQuorum reports whether the shard can commit entries without this replica.
func (s *Shard) othersHaveQuorum() bool {
	if s.IsLearner() {
		return true
	}

	ctx, cancel := context.WithTimeout(context.Background(), 2*s.node.cfg.raftTimeout())
	defer cancel()
	_, last := s.log.Bounds()
	voters := s.progressOf(ctx, isVoter)

	available := 0
	for _, m := range voters {
		if m.Replica != s.replica && m.LastIndex > 0 && m.LastIndex+maxPromoteLag >= last {
			available++
		}
	}
	return 2*available > len(voters)
}
