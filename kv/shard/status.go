package shard

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
)

// Status describes a replica for health checks and metrics. The fields are not read atomically, so
// they may be slightly inconsistent under load.
type Status struct {
	Shard   uint32
	Replica string // replica ID
	Leader  string // replica ID of the leader, or "" if unknown
	// Age is an upper bound on the staleness of the replica. It is 0 on the leader.
	Age time.Duration

	IsLeader bool // whether this replica is the leader and accepts proposals
	// CaughtUp reports whether the replica has been up to date at some point since it started.
	CaughtUp bool
	Term     uint64

	// These are Raft log indexes. Durable is the last entry whose effects are flushed to disk.
	// Written is the last entry whose effects are in the state store. Applied is the last entry
	// applied in memory. Commit is the commit index.
	Durable, Written, Applied, Commit uint64
	FirstLog, LastLog                 uint64
	LogBytes                          int64 // estimated size of the log
	Now                               int64 // timestamp of the last written entry, in µs since the Unix epoch

	Queued             int              // proposals not in an entry yet
	Pending            int              // proposals that are queued or in flight
	Rejected           uint64           // proposals rejected with ErrBusy
	Entries            uint64           // entries proposed by this replica
	Commands           uint64           // commands proposed by this replica
	Latency            LatencyHistogram // time from proposing an entry to its result
	AppendsReceived    uint64           // AppendEntries requests since startup or the last installed snapshot
	EntriesApplied     uint64           // entries applied since startup
	ApplyTime          time.Duration    // time spent applying entries since startup, including waits for the disk
	ReadIndexRounds    uint64           // leadership checks run for ReadIndex
	SnapshotsInstalled uint64           // snapshots installed since startup

	// DiskProblem describes why the node's disk is considered slow or stalled, or is empty if the
	// disk is healthy. SlowDiskTransfers counts the leadership transfers caused by disk problems.
	DiskProblem       string
	SlowDiskTransfers uint64

	// SnapshotProblem is not nil while the replica needs a snapshot that its disk cannot hold.
	SnapshotProblem error

	Fault error // the error that stopped the replica, or nil
}

// Fault returns the error that stopped the replica, or nil if it has not failed.
func (s *Shard) Fault() error { return s.fault.get() }

// HasLeader reports whether this replica is a leader that accepts proposals, or knows that another
// replica is the leader.
func (s *Shard) HasLeader() bool {
	_, leader := s.raft().LeaderWithID()
	return leader != "" && (string(leader) != s.replica || s.proposer.openTerm.Load() != 0)
}

// IsServing reports whether this replica serves requests as the leader. The state machine may learn much later
// that it does not, because that call waits for the entry that is being applied, which may wait for the disk.
func (s *Shard) IsServing() bool {
	return s.proposer.servingTerm.Load() != 0 && s.raft().State() == raft.Leader
}

// CaughtUp reports whether the replica has been up to date at some point since it started. Until
// then, its staleness is unknown.
func (s *Shard) CaughtUp() bool {
	if !s.caughtUp.Load() && (s.proposer.openTerm.Load() != 0 || s.fsm.freshness.since.Load() != nil) {
		s.caughtUp.Store(true)
	}
	return s.caughtUp.Load()
}

// Status returns the current status of the replica.
func (s *Shard) Status() Status {
	st := Status{
		Shard:              s.id,
		Replica:            s.replica,
		IsLeader:           s.proposer.openTerm.Load() != 0,
		CaughtUp:           s.CaughtUp(),
		Term:               s.raft().CurrentTerm(),
		Commit:             s.raft().CommitIndex(),
		LogBytes:           s.log.Size(),
		Entries:            s.proposer.entriesProposed.Load(),
		Commands:           s.proposer.commandsProposed.Load(),
		Latency:            s.proposer.latency.histogram(),
		AppendsReceived:    s.raft().AppendsReceived(),
		EntriesApplied:     s.fsm.entries.Load(),
		ApplyTime:          s.fsm.applyTime.elapsed(),
		ReadIndexRounds:    s.readIndex.rounds.Load(),
		SnapshotsInstalled: s.fsm.installs.Load(),
		DiskProblem:        s.node.DiskProblem(),
		SlowDiskTransfers:  s.diskTransfers.count.Load(),
		SnapshotProblem:    s.fsm.receiver.SpaceError(),
		Fault:              s.fault.get(),
	}

	_, leader := s.raft().LeaderWithID()
	st.Leader = string(leader)
	_, st.Age = s.Leader()

	written := s.fsm.written.Load()
	st.Durable = s.durableIndex()
	st.Written = written.Index
	st.Now = written.Now
	st.Applied = s.fsm.appliedIndex.Load()
	st.FirstLog, st.LastLog = s.log.Bounds()
	st.Queued, st.Pending, st.Rejected = s.queue.counts()

	return st
}

// cachedDurableIndex caches the result of durableIndex. It is valid until the state store flushes again.
type cachedDurableIndex struct{ flushes, index uint64 }

// durableIndex returns the applied index that would survive a power loss. The result is cached
// until the store's next flush.
func (s *Shard) durableIndex() uint64 {
	flushes := s.node.flushes.Load()
	if known := s.durable.Load(); known != nil && known.flushes == flushes {
		return known.index
	}
	p, err := readAppliedRow(s.node.cfg.State.GetDurable, s.id)
	if err == nil { // Ignore errors. The next write will report them.
		s.durable.Store(&cachedDurableIndex{flushes, p.Index})
	}
	return p.Index
}

// Leader returns the ID of the leader's node, or "" if it is unknown. age bounds this replica's
// staleness: the replica has every write that was acknowledged before now minus age. The leader
// reports an age of 0, although it may be stale by one heartbeat timeout if it is partitioned.
// Leader is cheap enough to call for every read.
func (s *Shard) Leader() (node string, age time.Duration) {
	_, id := s.raft().LeaderWithID()
	switch {
	case id == "":
		return "", s.fsm.freshness.age()
	case string(id) == s.replica && s.proposer.openTerm.Load() != 0:
		return s.node.identity.nodeID, 0
	}
	return kv.NodeOf(string(id)), s.fsm.freshness.age()
}
