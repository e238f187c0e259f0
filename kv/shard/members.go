package shard

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/diskmon"
)

// Member is a replica in a shard's Raft configuration.
type Member struct {
	Replica, Node string
	Voter         bool
	LastIndex     uint64 // set only by progressOf; 0 if the replica did not respond

	diskDelay time.Duration // set only by progressOf, and only for other replicas
}

const (
	// membershipTimeout limits a membership change whose context has no deadline.
	membershipTimeout = 10 * time.Second
	// maxPromoteLag is the number of entries by which a learner may lag when it is promoted. It
	// equals the default of Limits.KeepEntries.
	maxPromoteLag = 1024
	// maxTransferLag is the number of entries by which the target of a leadership transfer may lag.
	// The shard rejects writes until the target has caught up.
	maxTransferLag = 128
)

// Members returns the latest configuration that this replica knows.
func (s *Shard) Members() []Member {
	f := s.raft().GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return membersOf(f.Configuration())
}

// IsLearner reports whether this replica is a member of its group that does not vote.
func (s *Shard) IsLearner() bool { return s.raft().IsLearner() }

// IsVoter reports whether this replica votes. It is false for a learner, and for a replica that is not a member.
func (s *Shard) IsVoter() bool {
	return slices.ContainsFunc(s.Members(), func(m Member) bool { return m.Voter && m.Replica == s.replica })
}

func isVoter(m Member) bool { return m.Voter }

// progressOf returns the matching members, and sets LastIndex for those that respond before ctx ends.
func (s *Shard) progressOf(ctx context.Context, match func(Member) bool) []Member {
	members := slices.DeleteFunc(s.Members(), func(m Member) bool { return !match(m) })
	var others []string
	byID := map[string]*Member{}
	for i := range members {
		m := &members[i]
		if m.Replica == s.replica {
			m.LastIndex = s.raft().Status().LastIndex
			continue
		}
		others = append(others, m.Replica)
		byID[m.Replica] = m
	}

	responses := s.raft().Probe(others...)
	for range others {
		select {
		case resp := <-responses:
			byID[resp.Replica].LastIndex = resp.LastIndex
			byID[resp.Replica].diskDelay = resp.DiskDelay
		case <-ctx.Done():
			return members
		}
	}
	return members
}

// AddLearner adds a non-voting replica. It is idempotent. If the log is long or the shard has ever
// split, the learner starts from a snapshot instead of replaying the log. AddLearner first waits
// for the leader to apply its whole log, in case the log contains a split.
func (s *Shard) AddLearner(ctx context.Context, replica string) error {
	err := s.reconfigure(ctx, "apply the log before adding", replica, s.raft().Barrier)
	if err != nil {
		return err
	}

	// The log is truncated first, because Raft starts to send the log as soon as the learner is a member.
	if err := s.truncateForJoin(ctx, replica); err != nil {
		return fmt.Errorf("shard %v: cannot add replica %s: log truncation failed: %w",
			kv.ShardName(s.id), replica, err)
	}

	// A learner does not count toward the quorum, so no commit waits for the copy.
	return s.reconfigure(ctx, "add", replica, func(t time.Duration) raft.Future {
		return s.raft().AddNonvoter(raft.ServerID(replica), raft.ServerAddress(replica), 0, t)
	})
}

// Promote makes a learner a voter. It returns ErrLagging if the learner is unreachable or more than
// 1,024 entries behind, because such a voter could cost the group its quorum.
func (s *Shard) Promote(ctx context.Context, replica string) error {
	// The entries that are appended during the probe do not count, because a distant learner always lacks them.
	_, last := s.log.Bounds()

	// The caller decided on an earlier report, and the learner may have stopped or fallen behind since then.
	var m *Member
	if members := s.progressOf(ctx, func(m Member) bool { return m.Replica == replica }); len(members) > 0 {
		m = &members[0]
	}

	switch {
	case m == nil:
		return fmt.Errorf("shard %v: promote %s: the replica is not a member of the Raft group",
			kv.ShardName(s.id), replica)
	case m.LastIndex == 0:
		return fmt.Errorf("shard %v: promote %s: %w: no response to a status probe, or its log is empty",
			kv.ShardName(s.id), replica, ErrLagging)
	case m.LastIndex+maxPromoteLag < last:
		return fmt.Errorf("shard %v: promote %s: %w: its log ends at index %d, and the leader's at %d",
			kv.ShardName(s.id), replica, ErrLagging, m.LastIndex, last)
	}

	return s.reconfigure(ctx, "promote", replica, func(t time.Duration) raft.Future {
		return s.raft().Promote(replica, t)
	})
}

// RemoveReplica removes a replica from the group. It is idempotent. It returns ErrNoQuorum unless a
// majority of the remaining voters is reachable.
func (s *Shard) RemoveReplica(ctx context.Context, replica string) error {
	return s.takeVote(ctx, "remove", replica, s.raft().RemoveServer)
}

// Demote makes a voter a learner, which keeps its data. It is otherwise like RemoveReplica.
func (s *Shard) Demote(ctx context.Context, replica string) error {
	return s.takeVote(ctx, "demote", replica, s.raft().DemoteVoter)
}

// takeVote makes a change after which replica does not vote, provided that the group keeps its quorum.
func (s *Shard) takeVote(
	ctx context.Context, what, replica string, change func(raft.ServerID, uint64, time.Duration) raft.IndexFuture,
) error {
	voters := 0
	reachable := 0
	for _, m := range s.progressOf(ctx, isVoter) {
		if m.Replica == replica {
			continue
		}
		voters++
		if m.LastIndex > 0 {
			reachable++
		}
	}

	// The change takes effect as soon as it is appended, and only the remaining voters can commit or undo it.
	if reachable <= voters/2 {
		return fmt.Errorf("shard %v: %s %s: %w: %d of %d voters responded",
			kv.ShardName(s.id), what, replica, ErrNoQuorum, reachable, voters)
	}

	// Append a barrier entry first. An earlier promotion of a learner may still be uncommitted
	// because hashicorp/raft ignored the new voter's acknowledgment. Replicating another entry lets
	// the promotion commit. See override.Raft.Promote.
	err := s.reconfigure(ctx, "apply the log to "+what, replica, s.raft().Barrier)
	if err != nil {
		return err
	}

	return s.reconfigure(ctx, what, replica, func(t time.Duration) raft.Future {
		return change(raft.ServerID(replica), 0, t)
	})
}

// TransferLeadership makes another voter the leader. If replica is empty, it picks the most
// up-to-date voter. It returns ErrLagging if the target is unreachable or too far behind.
func (s *Shard) TransferLeadership(ctx context.Context, replica string) error {
	others, _ := s.raft().OtherVoters()
	if replica == "" {
		replica = s.pickSuccessor(ctx)
	}
	if !slices.Contains(others, replica) {
		return fmt.Errorf("shard %v: transfer leadership to %q: the target must be another voter",
			kv.ShardName(s.id), replica)
	}
	if err := s.checkTransferTarget(ctx, replica); err != nil {
		return fmt.Errorf("shard %v: transfer leadership to %s: %w", kv.ShardName(s.id), replica, err)
	}
	return s.reconfigure(ctx, "transfer leadership to", replica, func(time.Duration) raft.Future {
		return s.raft().TransferTo(replica)
	})
}

// checkTransferTarget returns ErrLagging if a voter cannot take over promptly. Raft rejects all
// writes while it waits for the target to catch up.
func (s *Shard) checkTransferTarget(ctx context.Context, replica string) error {
	if !s.raft().CanTransferTo(replica) {
		return fmt.Errorf("%w: a recent leadership transfer to this replica failed", ErrLagging)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*s.node.cfg.raftTimeout())
	defer cancel()
	// The entries that are appended during the probe do not count, because a distant voter always lacks them.
	first, last := s.log.Bounds()

	select {
	case resp := <-s.raft().Probe(replica):
		switch {
		case resp.Err != nil:
			return fmt.Errorf("%w: no response to a status probe: %w", ErrLagging, resp.Err)
		case resp.LastIndex < first || resp.LastIndex+maxTransferLag < last:
			return fmt.Errorf("%w: its log ends at index %d, and the leader's at %d", ErrLagging, resp.LastIndex, last)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: no response to a status probe", ErrLagging)
	}
}

func (s *Shard) reconfigure(ctx context.Context, what, replica string, change func(time.Duration) raft.Future) error {
	if s.proposer.openTerm.Load() == 0 {
		return fmt.Errorf("shard %v: %s %s: %w", kv.ShardName(s.id), what, replica, kv.ErrNotLeader)
	}

	timeout := membershipTimeout
	if end, ok := ctx.Deadline(); ok {
		timeout = time.Until(end)
	}
	if timeout <= 0 { // Raft would treat this as no timeout.
		return fmt.Errorf("shard %v: %s %s: %w", kv.ShardName(s.id), what, replica, context.DeadlineExceeded)
	}

	if err := await(ctx, change(timeout)); err != nil {
		return fmt.Errorf("shard %v: %s %s: %w", kv.ShardName(s.id), what, replica, err)
	}
	return nil
}

// await waits until future completes or ctx ends.
func await(ctx context.Context, future raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- future.Error() }()
	select {
	case err := <-done:
		if err != nil {
			return proposalError(err)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, ctx.Err())
	}
}

// pickSuccessor returns the first of the successors, or "" if there is none.
func (s *Shard) pickSuccessor(ctx context.Context) (replica string) {
	if voters := s.successors(ctx); len(voters) > 0 {
		return voters[0].Replica
	}
	return ""
}

// successors returns the other voters that are reachable, starting with the longest log. A voter comes last if
// another one that has caught up has a much faster disk.
func (s *Shard) successors(ctx context.Context) []Member {
	if others, _ := s.raft().OtherVoters(); len(others) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, 2*s.node.cfg.raftTimeout())
	defer cancel()
	voters := slices.DeleteFunc(s.progressOf(ctx, isVoter), func(m Member) bool {
		return m.Replica == s.replica || m.LastIndex == 0
	})
	slices.SortStableFunc(voters, func(a, b Member) int { return cmp.Compare(b.LastIndex, a.LastIndex) })

	var fast, slow []Member
	for _, m := range voters {
		isBetter := func(other Member) bool {
			return other.LastIndex+maxTransferLag >= m.LastIndex && diskmon.MuchSlower(m.diskDelay, other.diskDelay)
		}
		if slices.ContainsFunc(voters, isBetter) {
			slow = append(slow, m)
		} else {
			fast = append(fast, m)
		}
	}
	return append(fast, slow...)
}

// Campaign starts an election in a leaderless shard as soon as this replica can win it. It returns
// when the election starts, a leader is known or ctx ends.
func (s *Shard) Campaign(ctx context.Context) {
	if s.node.cfg.Dial != nil {
		s.raft().Campaign(ctx)
	}
}

func membersOf(c raft.Configuration) []Member {
	var out []Member
	for _, srv := range c.Servers {
		out = append(out, Member{
			Replica: string(srv.ID),
			Node:    kv.NodeOf(string(srv.ID)),
			Voter:   srv.Suffrage == raft.Voter,
		})
	}
	return out
}

// HasQuorum reports whether a majority of the voters in members are located on the given nodes.
func HasQuorum(members []Member, nodes []string) bool {
	voters := 0
	present := 0
	for _, m := range members {
		if !m.Voter {
			continue
		}
		voters++
		if slices.Contains(nodes, m.Node) {
			present++
		}
	}
	return present > voters/2
}
