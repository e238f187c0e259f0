package state

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// A recovery continues a shard from one replica, which may lack the last entries. That breaks two assumptions of the
// streams:
//
//   - Receivers may have applied positions that the replica would assign again. They would drop the
//     new records as duplicates, so the shard skips codec.RecoveryGap positions.
//   - Senders may have trimmed records that the replica has lost. It would reject all later
//     deliveries, so senders may move its cursor forward with a skip command.
//
// The replica may also have entries that were never committed, because it was a leader that another one replaced.
// Receivers then have other records at the same positions. Nothing tells those entries from committed ones, so the
// repair covers all entries that the replica had not applied yet. It undoes what the receivers have applied at their
// positions, and repeats what the replica has.
//
// In each case, a change has survived at only one end of its edge. The recovered shard then needs a repair, and so does
// each shard that sees the skipped positions. Both note in a codec.Loss which records are affected, so that package
// check can find them in the change logs. Until the repair has ended:
//
//   - The shard looks up each inverse edge before adding it, because the list may already have the edge.
//   - No vertex job ends, because the repair can bring back edges that the job has processed.
//
// A codec.Loss describes one recovery. After another one, or after a split, only a check of all data can finish the
// repair.

// maxRecoveryGaps limits the gaps of one recovery, so that positions cannot overflow.
const maxRecoveryGaps = 1024

// RecoverCommand returns the CmdRecover that follows the rest of the replica's log. That rest may be uncommitted.
func (m *Machine) RecoverCommand(clusterEpoch uint32) []byte {
	return codec.Recover{
		ClusterEpoch:   clusterEpoch,
		FirstUncertain: m.log.pos + 1,
		Cursors:        m.streams.cursors(),
	}.Encode()
}

// applyRecover applies CmdRecover.
func (m *Machine) applyRecover(c codec.Recover) {
	m.entry.recovered = true
	r := &m.meta.recoveries
	r.Count++
	m.meta.dirty = true

	// The replica may have lost earlier recoveries too, so it skips one gap for each epoch that it has missed.
	gaps := graph.Position(1)
	if c.ClusterEpoch > r.ClusterEpoch {
		gaps = graph.Position(min(c.ClusterEpoch-r.ClusterEpoch, maxRecoveryGaps))
		r.ClusterEpoch = c.ClusterEpoch
	}

	if c.FirstUncertain == 0 {
		c.FirstUncertain = m.log.pos + 1
		c.Cursors = m.streams.cursors()
	}
	coversEarlierRecovery := c.FirstUncertain/codec.RecoveryGap < m.log.pos/codec.RecoveryGap

	// Watchers and caches may have seen changes that the recovery lost. Restart the change log to
	// force them to resynchronize.
	m.log.restartForReaders(m.log.pos+gaps*codec.RecoveryGap, m.meta.clock.Now)
	m.log.startTimeline("", m.meta.clock.Now) // The operator has accepted the loss, so readers must see only a gap.
	for s := range graph.Slot(graph.NumSlots) {
		if m.meta.serves(s) {
			m.log.touch(s)
		}
	}
	m.extendAllStreams()
	m.bulk.abortIfPartsMayBeLost()
	m.log.reserve() // An empty log is never trimmed, so an idle shard would keep the old rows for good.

	// A single shard changes both copies of an edge in one entry, so it loses both or neither.
	if len(m.meta.owners) == 1 {
		return
	}

	if r.Loss.FirstLost == 0 {
		r.Loss.FirstLost = c.FirstUncertain
		r.Loss.Cursors = c.Cursors
	}

	// A sender that is not among the owners comes from a split, which its parent may have lost.
	isUnknown := func(from codec.StreamPosition) bool { return m.meta.owners.OfShard(from.Shard) == nil }
	if r.NeedsRepair() || coversEarlierRecovery || slices.ContainsFunc(m.streams.cursors(), isUnknown) {
		m.meta.requireRepair(codec.RepairByCheck, m.log.pos)
		return
	}
	m.meta.requireRepair(codec.RepairFromLogs, m.log.pos)
}

// noticeUncertainRecord requires a repair if a record is from before its sender's last recovery. It may never have
// been committed. Its edge may then have arrived already, at another position, so it must not be added blindly.
func (m *Machine) noticeUncertainRecord(d *codec.Delivery, pos graph.Position) {
	if uint64(pos/codec.RecoveryGap) < d.Gaps && !m.meta.recoveries.NeedsRepair() {
		m.meta.requireRepair(codec.RepairFromLogs, m.log.pos)
	}
}

// noticeRecovery requires a repair if the next position of a delivery's stream shows that the sender was recovered.
func (m *Machine) noticeRecovery(d *codec.Delivery, s *stream, next graph.Position) {
	known := max(s.Cursor, d.Predecessor.Base)
	if !s.HasCursor {
		// After a split or a restore, both shards have the gaps of earlier recoveries.
		known = max(known, m.log.pos)
	}
	if next/codec.RecoveryGap <= known/codec.RecoveryGap {
		return
	}

	m.meta.requireRepair(codec.RepairFromLogs, m.log.pos)
	if s.HasCursor {
		loss := &m.meta.recoveries.Loss
		loss.Received = append(slices.Clip(loss.Received), codec.StreamPosition{Shard: d.From, Position: s.Cursor})
	}
}

// extendAllStreams advances the last position of every stream to another shard to the
// current change log position. After recovery from quorum loss, a receiver may have applied records
// that this replica has lost, and so be past the stream's end. Such a stream could never be
// trimmed, and vertex jobs and backups that wait for the trim would block.
func (m *Machine) extendAllStreams() {
	for _, owner := range m.meta.owners {
		if owner.Shard != m.cfg.ID {
			m.streams.extendTo(owner.Shard, m.log.pos)
		}
	}
}

// applySkip skips incoming records that this shard is waiting for but that the sending shard has
// already deleted. That can happen only if this shard lost data in a recovery from quorum loss. The
// command is ignored if there has been no such recovery or if the command is outdated.
func (m *Machine) applySkip(skip codec.Skip) codec.DeliverResult {
	s := m.streams.get(skip.From)
	r := &m.meta.recoveries
	if r.Count == 0 || s.Cursor != skip.Cursor || skip.To <= skip.Cursor {
		return codec.DeliverResult{Cursor: s.Cursor}
	}

	// A skip that passes a recovery of the sender hides that recovery from noticeRecovery.
	stage := codec.RepairFromLogs
	if skip.To/codec.RecoveryGap > skip.Cursor/codec.RecoveryGap {
		stage = codec.RepairByCheck
	}

	m.meta.requireRepair(stage, m.log.pos)
	r.Loss.Skipped = append(slices.Clip(r.Loss.Skipped), skip)
	m.streams.setCursor(s, skip.To)
	return codec.DeliverResult{Cursor: s.Cursor}
}

// applySetStage applies CmdSetStage.
func (m *Machine) applySetStage(c codec.StageChange) {
	r := &m.meta.recoveries
	if c.Incident != r.Incident || c.From != r.Stage {
		return
	}

	if c.From == codec.NoRepair {
		m.meta.renewIncident(m.log.pos)
	}
	r.Stage = c.To
	m.meta.dirty = true
	if c.To != codec.RepairEnding {
		r.Loss = codec.Loss{}
	}

	// Another shard may have lost a job's requests. No check notices that, because both copies of such an edge agree.
	if c.From == codec.RepairByCheck && c.To == codec.NoRepair {
		m.jobs.restartScans()
	}
}

// applyCorrections applies CmdCorrect.
func (m *Machine) applyCorrections(c codec.Corrections) error {
	r := &m.meta.recoveries
	if c.Incident != r.Incident || r.Stage != codec.RepairFromLogs {
		return nil
	}

	for _, d := range c.Deltas {
		if codec.CompareCounters(d.Counter, r.Loss.Corrected) <= 0 || !m.servesDerived(d.Counter) {
			continue
		}
		if err := m.counters.addDerived(d.Counter, graph.Sum{Value: d.Delta, Wraps: d.Wraps}); err != nil {
			return err
		}

		r.Loss.Corrected = d.Counter
		m.meta.dirty = true
	}
	return nil
}
