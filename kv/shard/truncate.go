package shard

import (
	"context"
	"errors"
	"slices"
	"time"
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
	select {
	case n.wake <- struct{}{}:
	default:
	}
}

// maintenanceInterval is how often the node closes unused connections and truncates log entries
// that snapshot recipients no longer need.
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
	for {
		flushed := false
		select {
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
		left, bound := n.logBytes.Load(), n.cfg.Limits.LogBytes
		switch {
		case left <= bound && !flushed: // Without a flush, a crash would replay as much as before.
			n.flushThreshold.Store(min(bound, n.flushThreshold.Load()))
		case left <= bound:
			n.flushThreshold.Store(min(bound, left+maxReplayBytes))
		case forced: // Snapshot recipients need the remaining entries, so another flush would not help.
			n.flushThreshold.Store(left + min(bound/2, maxReplayBytes))
		}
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

// closeUnusedConns closes the connections to replicas that have left their groups.
func (n *Node) closeUnusedConns() {
	for _, s := range n.runningShards() {
		s.raft().CloseUnusedConns()
	}
}

// Truncate deletes the Raft log entries whose effects are durable in the state store. It keeps some for
// lagging followers, as configured in Limits. If flush is true, it flushes the state store first.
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
	l := n.cfg.Limits
	// Log entries kept for lagging followers may use at most half of the node's LogBytes limit,
	// divided evenly among the shards.
	keep := min(keepBytes, l.LogBytes/2/int64(max(1, len(shards))))
	var errs []error
	for _, s := range shards {
		errs = append(errs, s.truncate(l.KeepEntries, keep))
	}
	return errors.Join(errs...)
}

func (s *Shard) truncate(keepEntries uint64, keepBytes int64) error {
	if s.fault.get() != nil {
		return nil // Keep the log of a failed replica for diagnosis.
	}
	p, err := readAppliedRow(s.node.cfg.State.GetDurable, s.id)
	if err != nil {
		return err
	}
	to := max(p.Index, 1) - 1 // Keep the last applied entry. Raft needs its term to send the next one.
	s.advancePins(keepEntries)
	for {
		pinned := s.fsm.pins.Limit(to, time.Now())
		deleted, err := s.log.Truncate(pinned, keepEntries, keepBytes)
		if deleted > 0 {
			s.logger.Debug("log truncated", "durable", p.Index, "pinned", pinned, "entries", deleted)
		}
		if err != nil || pinned == to || s.log.Size() <= s.node.cfg.Limits.PinBytes {
			return err
		}
		// Give up one pin at a time, so that a slow recipient does not cost the others their snapshots.
		if !s.fsm.pins.ExpireOldest() {
			return nil
		}
	}
}

// CatchUpStatus describes a member to which this replica has sent a snapshot. pinsLog reports whether log
// entries are retained for it. failed reports whether it has outgrown Limits.PinBytes or keeps needing
// snapshots. Raft sends them regardless, so the caller should remove a member that it can do without.
// Both results become false at the first truncation after the member has caught up.
func (s *Shard) CatchUpStatus(replica string) (pinsLog, failed bool) {
	return s.fsm.pins.Status(replica)
}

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
	_, last := s.log.Bounds()
	keep := uint64(joinEntries)
	for _, m := range s.Progress(ctx) {
		if m.Replica == joining {
			return nil
		}
		if m.LastIndex > 0 && m.LastIndex < last { // Ignore unreachable members.
			keep = max(keep, last-m.LastIndex+joinEntries)
		}
	}
	durable, err := readAppliedRow(s.node.cfg.State.GetDurable, s.id)
	if err == nil && durable.Index+keep < last { // Skip the flush if a recent one, perhaps for another shard, suffices.
		if err = s.Flush(func() {}); err == nil {
			err = s.node.cfg.State.Flush()
		}
	}
	if err != nil {
		return err
	}
	return s.truncate(keep, joinBytes)
}

// advancePins lets the Raft log be truncated further as snapshot recipients catch up. Each
// recipient has a pin, which is the log index from which entries are retained for it. advancePins
// queries each recipient's last log index and moves the pin forward to that index. A recipient that has
// left the group loses its pin.
func (s *Shard) advancePins(kept uint64) {
	for _, replica := range s.fsm.pins.Recipients() {
		if !slices.ContainsFunc(s.Members(), func(m Member) bool { return m.Replica == replica }) {
			s.fsm.pins.Remove(replica)
		}
	}
	replicas := s.fsm.pins.Recipients()
	responses := s.raft().Probe(replicas...)
	for range replicas {
		if resp := <-responses; resp.Err == nil {
			_, end := s.log.Bounds()
			s.fsm.pins.Advance(resp.Replica, resp.LastIndex, end, kept/2)
		}
	}
}
