package state

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// maxSwitchBytes limits the backup data that one restore command moves from staging to its final
// keys. The limit keeps the command from blocking the apply loop for long.
const maxSwitchBytes = 4 << 20

// applyRestore applies one step of a restore. Every step is idempotent.
//
// A restore is a two-phase commit among all shards. Each shard goes through these phases:
//
//	staging    The rows of the backup arrive. The shard still serves its old data.
//	staged     All rows have arrived.
//	closed     The shard has voted to commit and serves nothing.
//	switching  The old data is deleted, and the staged rows move into place.
//	switched   The new data is complete.
//
// No shard switches before all have closed, and none serves again before all have switched. A client
// therefore never sees a mix of old and new data. The new data is on a new timeline, which invalidates
// old tokens and cache entries, and in a new epoch, which invalidates deliveries in flight.
//
// The result reuses the Cursor field for the restore status: the low byte is the phase, and the
// remaining bits are the number of staged parts.
func (m *Machine) applyRestore(body []byte) (res codec.DeliverResult, err error) {
	cmd, err := codec.DecodeRestoreCommand(body)
	if err != nil {
		return res, err
	}
	r := m.restore
	switch {
	case cmd.Op == codec.RestoreOpStatus:
	case cmd.Op == codec.RestoreOpBegin:
		res.Rejected = r.begin(&cmd, m.meta.schema)
	case r.id == cmd.ID && r.phase == graph.RestoreNone && cmd.Op >= codec.RestoreOpOpen: // The restore has already ended.
	case r.id != cmd.ID || r.phase == graph.RestoreNone:
		res.Rejected = "the restore is unknown to the shard or was canceled"
	case cmd.Op == codec.RestoreOpStage:
		res.Rejected = r.stage(&cmd, m.meta.own)
	case !cmd.Op.AppliesTo(r.phase):
	case cmd.Op == codec.RestoreOpClose:
		r.setPhase(graph.RestoreClosed)
	case cmd.Op == codec.RestoreOpSwitch:
		err = m.switchRows()
	case cmd.Op == codec.RestoreOpOpen:
		r.setPhase(graph.RestoreNone)
		r.lastDone = r.id
	default:
		r.abort()
	}
	if r.id == cmd.ID {
		r.touch(m.meta.clock.Now)
		res.Cursor = r.parts<<8 | uint64(r.phase)
	}
	if r.lastDone == cmd.ID {
		res.Cursor = uint64(graph.RestoreEnded)
	}
	res.Owners = m.meta.owners
	return res, err
}

// switchRows moves the next batch of backup rows from staging to their final keys.
func (m *Machine) switchRows() error {
	r := m.restore
	if r.phase == graph.RestoreClosed {
		m.deleteOldData()
	}
	r.setPhase(graph.RestoreSwitching)
	prefix := r.rows.key(codec.LocalStaged)
	it, err := m.cfg.Store.NewIter(kv.PrefixSpan(prefix))
	if err != nil {
		return err
	}
	defer it.Close()
	var rows []kv.Row
	more := it.SeekGE(append(slices.Concat(prefix, r.cursor), 0))
	for size := 0; more && size < maxSwitchBytes; more = it.Next() {
		value, err := it.Value()
		if err != nil {
			return err
		}
		r.cursor = bytes.Clone(it.Key()[len(prefix):])
		row := kv.Row{Key: r.cursor, Value: bytes.Clone(value)}
		if err := m.adoptRow(&row); err != nil {
			return fmt.Errorf("restored row %x: %w", r.cursor, err)
		}
		rows, size = append(rows, row), size+len(r.cursor)+len(value)
	}
	if err := it.Error(); err != nil {
		return err
	}
	if err := r.install(rows); err != nil || more {
		return err
	}
	return m.startNewTimeline()
}

func (m *Machine) deleteOldData() {
	r := m.restore
	r.deletes = append(r.deletes, codec.DataSpan(m.meta.own))
	r.deleteFamilies(codec.LocalTree, codec.LocalChange, codec.LocalOutbox, codec.LocalStreams)
	m.streams.discard()
	m.lists.totals = nil
	m.derived.setBackfills(nil)
	m.purge.set(nil)
	m.bulk.cancel()
	// Continue numbering changes above the highest sequence number of both the old data and the
	// backup. No number is then reused, and the versions of restored lists keep increasing.
	m.log.restartAt(max(m.log.pos, r.position)+1, m.meta.clock.Now)
	if l := m.meta.lineage; l != nil {
		// Clear Lineage.Base, the totals inherited in a split, because the restore recounts all
		// edges.
		m.meta.setLineage(&codec.Lineage{Root: l.Root, First: l.First, Last: l.Last})
	}
}

// adoptRow prepares one restored row. It also updates the shard's edge counts and its index of
// lists that have been split into B+ tree pages.
func (m *Machine) adoptRow(row *kv.Row) error {
	r, key, value := m.restore, row.Key, row.Value
	if _, isMark := codec.ParseMarkKey(key); isMark {
		mark, err := codec.DecodeMark(value)
		if err != nil {
			return err
		}
		if mark.Running() { // A job ID is a position in the job's shard, so assign a new one.
			mark.Job, mark.LastRequest = m.log.reserve(), 0
			row.Value = mark.Encode()
		}
	} else if l, page, isList := codec.ParseListKey(key); isList && len(page) == 0 {
		list, err := codec.OpenHead(value)
		if err != nil {
			return err
		}
		m.lists.totals.Of(l.Type).Edges[l.Dir] += list.Count()
		if list.IsTree() && l.Dir == graph.In {
			r.unwritten = append(r.unwritten, kv.Row{Key: treeKey(r.rows, l)})
		}
	}
	return nil
}

func (m *Machine) startNewTimeline() error {
	backupSchema, err := graph.DecodeSchema(m.restore.schema)
	if err != nil {
		return kv.Corruptionf("decoding the backup's schema: %w", err)
	}
	m.meta.setSchema(backupSchema)
	m.derived.startBackfills(backupSchema)
	m.purge.start(0) // The backup may contain rows of any dropped type.
	m.restore.finishSwitch()
	m.log.timeline = consistency.NextTimeline(m.log.timeline)
	m.log.restartAt(m.log.pos, m.meta.clock.Now)
	// Discard the streams to and from other shards. A delayed command from before the restore may
	// have created one while the backup's rows were being installed.
	m.streams.discard()
	m.restore.deleteFamilies(codec.LocalStreams)
	return nil
}

// reload rebuilds the in-memory state from the restored data. Updates that were queued for other
// shards before the restore are dropped.
func (m *Machine) reload() error {
	m.outbox.Stop()
	if err := m.Restore(); err != nil {
		return err
	}
	m.SetLeader(m.views.IsLeader())
	return nil
}
