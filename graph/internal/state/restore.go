package state

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
)

// restoreState tracks the restore that fills a new shard.
type restoreState struct {
	upload
	discarded   *kv.Span // rows of a failed restore that the current batch deletes, or nil
	needsReload bool     // the other components do not know the restored rows yet
}

func (r *restoreState) load() error {
	return loadRow(r.rows, codec.LocalRestore, &r.UploadState, codec.DecodeUploadState)
}

func (r *restoreState) write(b kv.Batch) error {
	if !r.dirty {
		return nil
	}

	if r.discarded != nil {
		if err := b.DeleteRange(*r.discarded); err != nil {
			return err
		}
	}

	r.discarded = nil
	r.dirty = false
	return b.Set(r.rows.key(codec.LocalRestore), r.Encode())
}

// restorer is the uploadTarget of restores. See graph.UploadRestore.
type restorer struct{ *Machine }

func (m restorer) check(cmd *codec.UploadCommand) (rejected string, _ error) {
	schema, err := graph.DecodeSchema(cmd.Schema)
	switch {
	case !m.meta.schema.AwaitsRestore:
		return "the cluster is in use, and a backup can be restored only into a new one", nil
	case m.restore.Active && m.restore.Phase >= graph.UploadPrepared:
		return "another restore is being completed", nil
	case err != nil:
		return err.Error(), nil
	case schema.AwaitsRestore || schema.Version <= m.meta.schema.Version:
		return "the schema is not that of a restored backup", nil
	}
	return "", nil
}

func (m restorer) begin(cmd *codec.UploadCommand) (rejected string) {
	m.discardRows()
	m.restore.reset(cmd, graph.UploadStaging, m.meta.clock.Now)
	m.restore.Schema = bytes.Clone(cmd.Schema)

	// Number changes above those of the backup, so that the versions of the restored lists keep increasing.
	m.log.restartAt(max(m.log.pos, cmd.Position)+1, m.meta.clock.Now)
	return ""
}

// discardRows deletes the rows of the last restore. It cannot rely on the number of parts, because a recovery may
// have lost the entries of parts that are in the store; see ingester.
func (m restorer) discardRows() {
	if m.restore.ID != 0 {
		m.restore.discarded = new(codec.DataSpan(m.meta.own))
		m.lists.totals = nil
	}
}

func (m restorer) stage(content []byte) (rejected string, _ error) {
	// The rows bypass the batch, so a pending deletion would remove them.
	if m.restore.discarded != nil {
		return "the restore has not started yet", nil
	}

	var rows []kv.Row
	err := backup.EachRow(content, func(key, value []byte) error {
		if n := len(rows); n > 0 && bytes.Compare(key, rows[n-1].Key) <= 0 {
			return fmt.Errorf("the row with key %x is out of order", key)
		}
		rows = append(rows, kv.Row{Key: key, Value: value})
		return m.checkRow(key, value)
	})
	if err != nil {
		return err.Error(), nil
	}

	for i := range rows {
		if err := m.adoptRow(&rows[i]); err != nil {
			return "", fmt.Errorf("restored row %x: %w", rows[i].Key, err)
		}
	}
	return "", m.restore.ingester.ingest(m.cfg.Store, rows)
}

// checkRow returns an error unless a backup of this shard's slots can contain the row. It decodes whatever adoptRow
// decodes, because an error there would stop every replica.
func (m restorer) checkRow(key, value []byte) error {
	isOwn := len(key) <= kv.MaxKeySize && codec.IsKnownKey(key) &&
		m.meta.own.Owns(graph.Slot(binary.BigEndian.Uint16(key)))
	isUnmerged := isOwn && codec.IsListKey(key) && edgelist.IsOperand(value)
	if !isOwn || isUnmerged || !codec.InBackup(key) {
		return fmt.Errorf("the row with key %x is not valid backup data for this shard", key)
	}

	if _, isMark := codec.ParseMarkKey(key); isMark {
		_, err := codec.DecodeMark(value)
		return err
	}
	if _, page, isList := codec.ParseListKey(key); isList && len(page) == 0 {
		_, err := edgelist.DecodeCount(value)
		return err
	}
	return nil
}

// adoptRow prepares one restored row. It also updates the shard's edge counts.
func (m restorer) adoptRow(row *kv.Row) error {
	if _, isMark := codec.ParseMarkKey(row.Key); isMark {
		mark, err := codec.DecodeMark(row.Value)
		if err != nil {
			return err
		}
		if mark.Running() { // A job ID is a position in the job's shard, so assign a new one.
			mark.Job = uint64(m.log.reserve())
			mark.LastRequest = 0
			row.Value = mark.Encode()
		}
	} else if l, page, isList := codec.ParseListKey(row.Key); isList && len(page) == 0 {
		count, err := edgelist.DecodeCount(row.Value)
		if err != nil {
			return err
		}
		m.lists.totals.Of(l.Type).Edges[l.Dir] += count
	}

	return nil
}

// abort ends a restore. Only a prepared shard waits to be released, because other shards may then be prepared too.
func (m restorer) abort() {
	m.discardRows()

	r := m.restore
	r.Active = r.Phase == graph.UploadPrepared
	r.Schema = nil
	r.setPhase(graph.UploadAborted)
}

func (m restorer) commit() error {
	r := m.restore
	schema, err := graph.DecodeSchema(r.Schema)
	if err != nil {
		return kv.Corruptionf("decoding the backup's schema: %w", err)
	}

	m.meta.setSchema(schema)
	m.purge.start(0) // The backup may contain rows of any dropped type.
	m.log.restartAt(m.log.pos, m.meta.clock.Now)

	r.Schema = nil
	r.needsReload = true
	r.setPhase(graph.UploadCommitted)
	return nil
}

// reload rebuilds the in-memory state from the restored data.
func (m *Machine) reload() error {
	m.outbox.Stop()
	if err := m.Restore(); err != nil {
		return err
	}
	m.SetLeader(m.views.IsLeader())
	return nil
}
