package graph

import (
	"fmt"
	"time"
)

// ReplicaHealth describes a local replica for health checks.
type ReplicaHealth struct {
	Shard uint32
	// NonVoter is true if the replica is known not to vote, so that no quorum depends on it.
	NonVoter bool
	// NotServing, if non-nil, is the reason that the replica cannot serve requests. It is nil for a new
	// replica or a non-voter that is catching up or has no leader, because no request depends on it.
	NotServing error
	// Failed is true if the error in NotServing will not resolve by itself.
	Failed bool
	// KeptForQuorum is true if the replica has Failed, but still runs because its shard needs it.
	KeptForQuorum bool
	// LostLeader is true if NotServing is set only because the replica lost its leader a few seconds ago.
	LostLeader bool
	// SlowDisk describes the problem if the disk is slow or stalled, and is empty otherwise.
	SlowDisk string
	// SlowApply describes a log entry that the replica has been applying for too long, and is empty otherwise.
	SlowApply string
	// Stuck describes a queue of updates that this replica is failing to deliver to another shard, or
	// is nil if there is none.
	Stuck *StuckOutbox
	// BulkLoad describes the bulk load in progress if the replica is the leader, and is empty otherwise.
	BulkLoad string
	// ExhaustedJobShare describes the running vertex jobs if an API key may not start another one. It is empty
	// otherwise, and on a follower.
	ExhaustedJobShare string
	// ExpiryLag is how far the deletion of expired edges is behind schedule. It is 0 on a follower.
	ExpiryLag time.Duration
	// LogAhead is how far the log time is ahead of the cluster time. It is 0 on a follower, and for a small lead.
	LogAhead time.Duration
	// HoldUsage is ChangeLogSize.HoldUsage. It is 0 on a follower.
	HoldUsage float64
	// NeedsRepair is true while the shard may disagree with the others, as after a recovery.
	NeedsRepair bool
	// Mismatches counts the changes that have contradicted a list since the last clean check.
	Mismatches uint64
}

// StuckOutbox describes a queue of updates that are not reaching their destination shard. That
// shard's inverse edges and derived counters are out of date.
type StuckOutbox struct {
	To       uint32        // destination shard
	For      time.Duration // time without progress
	NoLeader bool          // the destination has no leader that responds
	Err      error         // last delivery error; nil if no delivery has returned
}

// String describes the stuck outbox for operators.
func (s *StuckOutbox) String() string {
	reason := "no response"
	if s.Err != nil {
		reason = s.Err.Error()
	}
	return fmt.Sprintf("the outbox to shard %d has been stuck for %v: %s", s.To, s.For.Round(time.Second), reason)
}
