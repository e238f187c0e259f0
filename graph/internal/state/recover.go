package state

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// applyRecover is the first command after a shard has lost its quorum and continues from one replica.
// That replica may lack the last entries, which breaks two assumptions of the streams:
//
//   - Receivers may have applied positions that the replica would assign again. They would drop the
//     new records as duplicates, so the shard skips codec.RecoveryGap positions.
//   - Senders may have trimmed records that the replica has lost. It would reject all later
//     deliveries, so senders may move its cursor forward with a skip command.
//
// The lost changes stay missing at one end of their edges until a check repairs them. Until then, an
// inverse list may already have an edge that a record adds, and a blind add would count it twice. The shard
// is therefore marked as unverified, which makes it look up each inverse edge before adding it. All other shards
// do the same once they see the skipped positions; see noticeRecovery. A clean check removes the marks.
func (m *Machine) applyRecover() {
	m.entry.recovered = true
	// Watchers and caches may have seen changes that the recovery lost. Restart the change log to
	// force them to resynchronize.
	m.log.restartAt(m.log.pos+codec.RecoveryGap, m.meta.clock.Now)
	m.meta.countRecovery(m.log.pos)
	for s := range graph.Slot(graph.NumSlots) {
		if m.meta.serves(s) {
			m.log.touch(s)
		}
	}
	m.extendAllStreams()
	m.bulk.abortIfPartsMayBeLost()
}

// noticeRecovery marks the shard as unverified if a stream's next position shows that the sender was recovered.
// The first delivery after a split or a restore can make an old recovery look new, which only costs time.
func (m *Machine) noticeRecovery(cursor, next graph.Position) {
	if next/codec.RecoveryGap > cursor/codec.RecoveryGap {
		m.meta.markUnverified(m.log.pos)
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
	current := m.restore.epoch() == skip.Epoch && s.Cursor == skip.Cursor
	if m.meta.recoveries.Count > 0 && current && skip.To > skip.Cursor {
		m.meta.markUnverified(m.log.pos)
		m.streams.setCursor(s, skip.To)
	}
	return codec.DeliverResult{Cursor: s.Cursor}
}
