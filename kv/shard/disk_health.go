package shard

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/shard/internal/diskmon"
	"github.com/lianadb/liana/kv/wait"
)

// corruptCooldown is the minimum time, in multiples of Limits.StoreTimeout, between leadership
// transfers that a replica starts because it is corrupt. It keeps leadership from moving
// constantly when all replicas are.
const corruptCooldown = 30

// diskTransfers tracks the leadership transfers that a replica started because its disk was unhealthy.
type diskTransfers struct {
	count atomic.Uint64

	mu   sync.Mutex // held during a transfer
	last int64      // time of the last transfer, from diskmon.Monitor.Now, or 0
}

// watchDisk transfers the leadership of all shards to other nodes while this node's disk is
// stalled. It includes idle shards, because their next write would stall. It also watches for slow applies.
func (n *Node) watchDisk() {
	wait.Every(n.stop, n.disk.CheckInterval(), func() {
		shards := n.runningShards()
		timers := make([]*diskmon.Timers, len(shards))
		for i, s := range shards {
			timers[i] = s.fsm.timers
		}

		problem := n.disk.Check(timers...)
		switch previous, _ := n.diskProblem.Swap(problem).(string); {
		case problem != "" && previous == "":
			n.cfg.Logger.Error("disk is stalled; transferring leadership to other nodes", "problem", problem)
		case problem == "" && previous != "":
			n.cfg.Logger.Info("disk has recovered", "problem", previous)
		}

		// A transfer can take seconds, so each gets a goroutine and delays neither other shards nor the next check.
		for _, s := range shards {
			slowApply := s.checkApply()
			switch {
			case s.raft().Yields():
				wait.Signal(s.proposer.yield)
			case problem != "":
				n.wg.Go(func() {
					if s.transferBecause(problem, true) {
						s.diskTransfers.count.Add(1)
					}
				})
			case slowApply != "": // Another replica may have finished the entry.
				n.wg.Go(func() { s.transferBecause(slowApply, true) })
			}
		}
	})
}

// ApplyProblem describes a log entry that the replica has been applying for too long, or returns "".
func (s *Shard) ApplyProblem() string { return s.fsm.timers.ApplyProblem() }

// checkApply returns ApplyProblem, and logs it once per entry. Only watchDisk calls it.
func (s *Shard) checkApply() string {
	problem := s.ApplyProblem()
	if next := s.fsm.AppliedIndex() + 1; problem != "" && next != s.slowEntry {
		s.slowEntry = next
		s.logger.Error("applying a log entry is slow; writes are waiting", "entry", next, "problem", problem)
	}
	return problem
}

// Stalled reports whether the replica is waiting for a stalled write of log entries, a term or a vote.
func (s *Shard) Stalled() bool { return s.fsm.timers.RaftStalled() }

// DiskProblem describes why the disk is considered slow or stalled, or returns "" if the disk is healthy.
func (n *Node) DiskProblem() string {
	stall, _ := n.diskProblem.Load().(string)
	delay, _ := n.delayProblem.Load().(string)
	return cmp.Or(stall, delay)
}

// transferBecause responds to a stall or to corruption by transferring leadership, if this replica is the
// leader and another voter can take over. It reports whether it did.
func (s *Shard) transferBecause(problem string, stalled bool) bool {
	// watchDisk calls this on every tick while the problem lasts, so an earlier transfer may still be running.
	transfers := &s.diskTransfers
	if s.raft().State() != raft.Leader || s.fault.get() != nil || !transfers.mu.TryLock() {
		return false
	}
	defer transfers.mu.Unlock()

	now := s.node.disk.Now()
	switch {
	case stalled && (s.fsm.timers.Log.Running() || s.fsm.timers.Stable.Running()):
		return false // Raft is blocked in a store call. The replica yields if that call stalls.
	case !stalled && transfers.last > 0 && now-transfers.last < int64(corruptCooldown*s.storeTimeout()):
		return false
	}

	if !s.transferToSuccessor() {
		return false
	}

	transfers.last = now
	s.logger.Warn("transferred leadership away from a slow replica", "problem", problem)
	return true
}

// transferToSuccessor transfers leadership to the result of pickSuccessor, and reports whether it did.
func (s *Shard) transferToSuccessor() bool {
	ctx, cancel := context.WithTimeout(context.Background(), s.storeTimeout())
	defer cancel()

	target := s.pickSuccessor(ctx)
	return target != "" && s.transferTo(ctx, target)
}

// transferTo transfers leadership to a voter if it can take over promptly, and reports whether it did.
func (s *Shard) transferTo(ctx context.Context, target string) bool {
	if s.checkTransferTarget(ctx, target) != nil {
		return false
	}

	// Raft reports a timeout if a slow disk needs too long to store the term of the new leader.
	if err := await(ctx, s.raft().TransferTo(target)); err != nil && s.raft().State() != raft.Follower {
		s.logger.Warn("failed to transfer leadership", "to", target, "error", err)
		return false
	}
	return true
}
