package shard

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/lianadb/liana/kv/shard/internal/retention"
	"github.com/lianadb/liana/kv/wait"
)

// minFlushInterval is the minimum time between the state store flushes that are forced when the
// Raft logs grow too large. Frequent flushes would create many small SSTables.
const minFlushInterval = time.Second

// maxReplayBytes is how much the Raft logs may grow before a flush of the state store is forced.
// That store has no write-ahead log, so a node that crashes must replay the entries since the last
// flush.
const maxReplayBytes = 32 << 20

// StateFlushed notifies the node that the state store has flushed, so that the logs can be
// truncated. It never blocks.
func (n *Node) StateFlushed() {
	n.flushes.Add(1)
	wait.Signal(n.wake)
}

// maintenanceInterval is how often the node closes unused connections and truncates log entries
// that other members no longer need.
const maintenanceInterval = 30 * time.Second

// checkLogSize requests a flush of the state store if the Raft logs have grown too large, so that
// they can be truncated.
func (n *Node) checkLogSize() {
	if n.logBytes.Load() > n.flushThreshold.Load() && !n.flushNeeded.Swap(true) {
		n.StateFlushed()
	}
}

func (n *Node) truncateLoop() {
	ticker := time.NewTicker(maintenanceInterval)
	defer ticker.Stop()
	learners := time.NewTicker(leaderLossDelay)
	defer learners.Stop()

	for {
		flushed := false
		select {
		case <-learners.C:
			if !n.writeLeaderlessLearners() {
				continue
			}
			n.flushNeeded.Store(true)
		case <-n.wake:
			flushed = true
		case <-ticker.C:
			n.closeUnusedConns()
		case <-n.stop:
			return
		}

		forced := n.flushNeeded.Load()
		if err := n.Truncate(forced); err != nil {
			n.cfg.Logger.Error("log truncation failed", "error", err)
		}
		n.updateFlushThreshold(flushed || forced)

		if !forced {
			continue
		}
		select {
		case <-time.After(minFlushInterval):
		case <-n.stop:
			return
		}
		n.flushNeeded.Store(false)
		n.checkLogSize() // The logs may have grown during the wait.
	}
}

// leaderLossDelay is how long a learner is without a leader before its state is flushed.
const leaderLossDelay = 2 * time.Second

// writeLeaderlessLearners writes the state of the learners that have lost their leader to the store, and reports
// whether the store must be flushed. After a crash, only a leader could tell them which entries have committed, so
// they would serve older data than before.
func (n *Node) writeLeaderlessLearners() (needsFlush bool) {
	for _, s := range n.runningShards() {
		if leader, age := s.Leader(); leader != "" || age < leaderLossDelay || !s.IsLearner() {
			continue
		}
		if s.durableIndex() < s.fsm.appliedIndex.Load() && s.Flush(func() {}) == nil {
			needsFlush = true
		}
	}
	return needsFlush
}

// updateFlushThreshold runs after a truncation. Other members need the entries that remain, so only growth makes
// another flush useful.
func (n *Node) updateFlushThreshold(flushed bool) {
	left := n.logBytes.Load()
	bound := n.cfg.Limits.LogBytes
	threshold := left + min(max(bound-left, bound/2), maxReplayBytes)
	if !flushed { // A crash would replay as much as before.
		threshold = min(threshold, n.flushThreshold.Load())
	}
	n.flushThreshold.Store(threshold)
}

// closeUnusedConns closes the connections to replicas that have left their groups.
func (n *Node) closeUnusedConns() {
	for _, s := range n.runningShards() {
		s.raft().CloseUnusedConns()
	}
}

// Truncate deletes the Raft log entries whose effects are durable in the state store, and that no other member
// needs. If flush is true, it flushes the state store first.
//
// A member is given up, and so needs a snapshot, once the log exceeds both its part of Limits.LogBytes and half
// the size of its shard. It is also given up if the logs would take more than half of NodeConfig.SpareDisk.
func (n *Node) Truncate(flush bool) error {
	if flush {
		if err := n.cfg.State.Flush(); err != nil {
			return err
		}
		n.flushes.Add(1)
	}
	return n.truncateLogs(n.cfg.Limits.KeepBytes)
}

// lowDiskKeepBytes is how much of each Raft log ShrinkLogs keeps. It is roughly enough for the
// entries that are still being replicated.
const lowDiskKeepBytes = 2 << 20

// ShrinkLogs is like Truncate, but for a node that is low on disk space. It keeps fewer log
// entries, so lagging followers may need a snapshot. It does not flush the state store.
func (n *Node) ShrinkLogs() error {
	return n.truncateLogs(min(n.cfg.Limits.KeepBytes, lowDiskKeepBytes))
}

func (n *Node) truncateLogs(keepBytes int64) error {
	shards := n.runningShards()
	sizes := make(map[*Shard]int64, len(shards))
	for _, s := range shards {
		sizes[s] = s.log.Size()
	}

	// If the logs are too large together, the largest ones give way first. That costs the fewest snapshots.
	slices.SortFunc(shards, func(a, b *Shard) int { return cmp.Compare(sizes[b], sizes[a]) })

	var errs []error
	for _, s := range shards {
		limits, err := s.logLimits(len(shards))
		if err == nil {
			limits.tailBytes = min(limits.tailBytes, keepBytes)
			err = s.truncate(limits)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// logLimits says how much of a log is kept.
type logLimits struct {
	// replayBytes is for members that are absent or lag, and copyBytes for those that catch up from a snapshot.
	replayBytes, copyBytes int64
	// The tail precedes the oldest entry that a member needs. It covers a member whose last entries will be
	// overwritten, and one whose acknowledgments were lost.
	tailEntries uint64
	tailBytes   int64
}

// replayDivisor relates the size of a shard to the longest log that is cheaper to replay than the shard is to copy.
// A byte of log takes more CPU than a byte of a snapshot, but snapshots are throttled and need staging space.
const replayDivisor = 2

// logLimits returns the limits of this replica's log on a node with the given number of replicas.
func (s *Shard) logLimits(replicas int) (logLimits, error) {
	cfg := &s.node.cfg
	stateBytes, err := diskUsage(cfg.State, *s.fsm.parts.Load())
	if err != nil {
		return logLimits{}, err
	}

	otherLogs := max(s.node.logBytes.Load()-s.log.Size(), 0)
	evenShare := cfg.Limits.LogBytes / int64(max(replicas, 1))
	worthwhile := max(evenShare, cfg.Limits.LogBytes-otherLogs, stateBytes/replayDivisor)
	affordable := max(cfg.SpareDisk()/2-otherLogs, 0)

	return logLimits{
		replayBytes: min(worthwhile, affordable),
		copyBytes:   min(max(worthwhile, cfg.Limits.CopyLogBytes), affordable),
		tailEntries: cfg.Limits.KeepEntries,
		tailBytes:   evenShare / 2,
	}, nil
}

func (s *Shard) truncate(limits logLimits) error {
	if s.fault.get() != nil {
		return nil // Keep the log of a failed replica for diagnosis.
	}

	durable, err := readAppliedRow(s.node.cfg.State.GetDurable, s.id)
	if err != nil {
		return err
	}

	needed := s.raft().OldestNeeded(retention.Reach{
		Replay:   s.log.TailStart(math.MaxUint64, math.MaxUint64, limits.replayBytes),
		Snapshot: s.log.TailStart(math.MaxUint64, math.MaxUint64, limits.copyBytes),
	})

	// Keep the last durable entry too. Raft needs its term to send the next one.
	first := min(durable.Index, s.log.TailStart(needed, limits.tailEntries, limits.tailBytes))
	deleted, err := s.log.TruncateBefore(first)
	if deleted > 0 {
		s.logger.Debug("log truncated", "durable", durable.Index, "floor", needed, "entries", deleted)
	}
	return err
}

// CatchUpFailed reports whether a member to which this leader sends snapshots needs more log entries than can be
// kept, has no room for a snapshot, or keeps needing them. Raft sends them regardless, so the caller should remove a
// member that it can do without. The result becomes false once the member has caught up.
func (s *Shard) CatchUpFailed(replica string) bool { return s.raft().CatchUpFailed(replica) }

// These constants control how the Raft log is truncated before a new replica joins, so that the
// replica receives a snapshot. Replaying a long log would cost much more CPU.
const (
	joinBytes   = 1 << 20 // A smaller log is not truncated.
	joinEntries = 128
)

// truncateForJoin shortens a long Raft log, keeping only the entries that the current members still
// need. The joining replica then receives a snapshot instead of replaying the log.
func (s *Shard) truncateForJoin(ctx context.Context, joining string) error {
	if s.log.Size() < joinBytes {
		return nil
	}
	if slices.ContainsFunc(s.Members(), func(m Member) bool { return m.Replica == joining }) {
		return nil
	}
	s.raft().RefreshProgress(ctx, s.node.isStandby)

	_, last := s.log.Bounds()
	durable, err := readAppliedRow(s.node.cfg.State.GetDurable, s.id)
	// Skip the flush if a recent one, perhaps for another shard, suffices.
	if err == nil && durable.Index+joinEntries < last {
		if err = s.Flush(func() {}); err == nil {
			err = s.node.cfg.State.Flush()
		}
	}
	if err != nil {
		return err
	}

	limits, err := s.logLimits(len(s.node.runningShards()))
	if err != nil {
		return err
	}
	limits.tailEntries = joinEntries
	limits.tailBytes = joinBytes
	return s.truncate(limits)
}
