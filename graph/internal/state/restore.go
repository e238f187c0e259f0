package state

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
)

// maxSwitchBytes limits the backup data that one restore command moves from staging to its final
// keys. The limit keeps the command from blocking the apply loop for long.
const maxSwitchBytes = 4 << 20

// restorer is the uploadTarget of restores. See graph.UploadRestore.
type restorer struct{ *Machine }

func (m restorer) check(cmd *codec.UploadCommand) (rejected string, _ error) {
	schema, err := graph.DecodeSchema(cmd.Schema)
	switch {
	case m.restore.Active && !m.restore.staging():
		return "another restore is being completed", nil
	case err != nil:
		return err.Error(), nil
	case !replaces(schema, m.meta.schema):
		return "the schema has changed since the restore was planned", nil
	}
	return "", nil
}

func (m restorer) begin(cmd *codec.UploadCommand) (rejected string) {
	r := m.restore
	r.discardStaged()
	r.reset(cmd, graph.UploadStaging, m.meta.clock.Now)
	r.Restore.Position, r.Restore.Schema = cmd.Position, bytes.Clone(cmd.Schema)
	return ""
}

func (m restorer) stage(content []byte) (rejected string, _ error) {
	prefix := m.restore.rows.key(codec.LocalStaged)
	rows := m.restore.unwritten
	err := backup.EachRow(content, func(key, value []byte) (err error) {
		if !m.accepts(key, value) || len(prefix)+len(key) > kv.MaxKeySize {
			return fmt.Errorf("the row with key %x is not valid backup data for this shard", key)
		}

		// A row that adoptRow cannot decode would stop every replica at the commit.
		if _, ok := codec.ParseMarkKey(key); ok {
			_, err = codec.DecodeMark(value)
		} else if _, page, ok := codec.ParseListKey(key); ok && len(page) == 0 {
			_, err = edgelist.DecodeCount(value)
		}

		rows = append(rows, kv.Row{Key: slices.Concat(prefix, key), Value: bytes.Clone(value)})
		return err
	})
	if err != nil {
		return err.Error(), nil
	}

	m.restore.unwritten = rows
	return "", nil
}

// accepts reports whether a backup of this shard's slots can contain the row.
func (m restorer) accepts(key, value []byte) bool {
	if !codec.IsKnownKey(key) || !m.meta.own.Owns(graph.Slot(binary.BigEndian.Uint16(key))) {
		return false
	}
	if codec.IsListKey(key) && edgelist.IsOperand(value) {
		return false
	}
	return codec.InBackup(key)
}

func (m restorer) abortStep() { m.restore.abort() }

// commitStep moves the next batch of backup rows from staging to their final keys.
func (m restorer) commitStep() error {
	r := m.restore
	if r.Phase != graph.UploadCommitting {
		m.deleteOldData()
	}
	r.setPhase(graph.UploadCommitting)

	prefix := r.rows.key(codec.LocalStaged)
	it, err := m.cfg.Store.NewIter(kv.PrefixSpan(prefix))
	if err != nil {
		return err
	}
	defer it.Close()

	var rows []kv.Row
	more := it.SeekGE(append(slices.Concat(prefix, r.Restore.LastKey), 0))
	for size := 0; more && size < maxSwitchBytes; more = it.Next() {
		value, err := it.Value()
		if err != nil {
			return err
		}

		row := kv.Row{Key: bytes.Clone(it.Key()[len(prefix):]), Value: bytes.Clone(value)}
		r.Restore.LastKey = row.Key
		if err := m.adoptRow(&row); err != nil {
			return fmt.Errorf("restored row %x: %w", row.Key, err)
		}
		rows = append(rows, row)
		size += len(row.Key) + len(value)
	}
	if err := it.Error(); err != nil {
		return err
	}

	if err := r.install(rows); err != nil {
		return err
	}

	if more {
		return nil
	}
	return m.finishRestore()
}

func (m *Machine) deleteOldData() {
	r := m.restore
	r.deletes = append(r.deletes, codec.DataSpan(m.meta.own))
	r.deleteFamilies(codec.LocalChange, codec.LocalOutbox, codec.LocalStreams)
	m.streams.discard()
	m.lists.totals = nil
	m.derived.setBackfills(nil)
	m.derived.fanOuts = fanOutSet{}
	m.purge.set(nil)
	m.bulk.cancel()
	// Continue numbering changes above the highest position of both the old data and the
	// backup. No number is then reused, and the versions of restored lists keep increasing.
	m.log.restartAt(max(m.log.pos, r.Restore.Position)+1, m.meta.clock.Now)
	if l := m.meta.lineage; l != nil {
		// Clear Lineage.Base, the totals inherited in a split, because the restore recounts all
		// edges.
		m.meta.setLineage(&codec.Lineage{Root: l.Root, First: l.First, Last: l.Last})
	}
}

// adoptRow prepares one restored row. It also updates the shard's edge counts.
func (m *Machine) adoptRow(row *kv.Row) error {
	key, value := row.Key, row.Value
	if _, isMark := codec.ParseMarkKey(key); isMark {
		mark, err := codec.DecodeMark(value)
		if err != nil {
			return err
		}
		if mark.Running() { // A job ID is a position in the job's shard, so assign a new one.
			mark.Job = uint64(m.log.reserve())
			mark.LastRequest = 0
			row.Value = mark.Encode()
		}
	} else if l, page, isList := codec.ParseListKey(key); isList && len(page) == 0 {
		count, err := edgelist.DecodeCount(value)
		if err != nil {
			return err
		}
		m.lists.totals.Of(l.Type).Edges[l.Dir] += count
	}

	return nil
}

func (m *Machine) finishRestore() error {
	backupSchema, err := graph.DecodeSchema(m.restore.Restore.Schema)
	if err != nil {
		return kv.Corruptionf("decoding the backup's schema: %w", err)
	}

	m.meta.setSchema(backupSchema)
	m.derived.startBackfills(backupSchema)
	m.purge.start(0) // The backup may contain rows of any dropped type.

	// The client has repaired and checked the backup.
	m.meta.recoveries.Stage = codec.NoRepair
	m.meta.recoveries.Loss = codec.Loss{}

	m.restore.finishSwitch()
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
