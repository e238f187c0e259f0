package shard

import (
	"context"
	"time"

	"github.com/hashicorp/raft"
)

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

// voteWhileNeeded keeps Raft running on a replica that has failed to apply an entry. The replica votes and stores
// entries, so the other voters can still commit while one of them is down. It returns when they form a quorum by
// themselves, when the fault becomes fatal, or when the replica is closed.
func (s *Shard) voteWhileNeeded() {
	if others, _ := s.raft().OtherVoters(); len(others) == 0 || s.fault.getFatal() != nil {
		return
	}

	// The replica can never lead again, and its applied index may have moved back. Followers must therefore not
	// take it for the index of a leader.
	s.raft().Withdraw()
	s.proposer.notify <- false

	ticker := time.NewTicker(s.node.cfg.raftTimeout())
	defer ticker.Stop()
	for logged := false; !s.othersHaveQuorum(); logged = true {
		if !logged {
			s.logger.Warn("failed replica keeps voting because the shard needs it for a quorum")
		}

		// It still wins an election if its log is the longest.
		if s.raft().State() == raft.Leader {
			_ = s.transferToSuccessor() // The next round tries again.
		}

		select {
		case <-ticker.C:
		case <-s.fault.fatal:
			return
		case <-s.closing:
			return
		}
	}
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
