package state

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/wire"
)

const (
	restoreRowVersion = 2
	// restoreActivityInterval is the minimum time between updates of restoreState.lastActive.
	restoreActivityInterval = time.Minute
	// restoreIdleTimeout is how long a restore continues to block shard splits after its client's
	// last command.
	restoreIdleTimeout = 10 * time.Minute
)

// restoreState tracks the current restore and counts the earlier ones. Its row is:
//
//	version [1] | phase [1] | id, lastDone [8 each] | epoch, parts, position (uvarint)
//	| length, schema | length, cursor | lastActive (uvarint)
type restoreState struct {
	rows shardRows

	phase      graph.RestorePhase
	id         uint64 // random ID of the current or last restore
	lastDone   uint64 // ID of the last completed restore
	epoch      uint64 // number of restores; deliveries from another epoch are rejected
	parts      uint64 // number of staged parts
	position   uint64 // highest position in the backup
	schema     []byte // schema to install with the rows
	cursor     []byte // key of the last row that was moved into place
	lastActive int64  // log time of the client's last command; 0 after the commit

	dirty       bool
	deletes     []kv.Span // written before all other changes of the batch
	unwritten   []kv.Row
	ingester    ingester
	needsReload bool // the other components still describe the replaced data
}

// closed reports whether the shard is rejecting requests because a restore is in progress.
func (r *restoreState) closed() bool { return r.phase >= graph.RestoreClosed }

func (r *restoreState) blocksSplit(now int64) bool {
	return r.closed() || r.phase != graph.RestoreNone && now-r.lastActive < restoreIdleTimeout.Microseconds()
}

func (r *restoreState) setPhase(p graph.RestorePhase) { r.phase, r.dirty = p, true }

// touch records that the client performing the restore is still active.
func (r *restoreState) touch(now int64) {
	if r.phase != graph.RestoreStaging && r.phase != graph.RestoreStaged {
		r.lastActive = 0
	} else if now-r.lastActive >= restoreActivityInterval.Microseconds() {
		r.lastActive, r.dirty = now, true
	}
}

// begin starts a restore by preparing the shard to receive backup data. It returns the reason for
// rejecting the command, or "" on success.
func (r *restoreState) begin(cmd *codec.RestoreCommand, current *graph.Schema) (rejected string) {
	if r.closed() {
		return "another restore is being completed"
	}
	if r.id == cmd.ID {
		return ""
	}
	schema, err := graph.DecodeSchema(cmd.Schema)
	if err != nil {
		return err.Error()
	}
	if !replaces(schema, current) {
		return "the schema has changed since the restore was planned"
	}
	r.abort()
	r.setPhase(graph.RestoreStaging)
	r.id, r.parts, r.position, r.schema, r.cursor = cmd.ID, 0, cmd.Position, bytes.Clone(cmd.Schema), nil
	return ""
}

// replaces reports whether restored was planned (see graph.Schema.Restored) with knowledge of current.
func replaces(restored, current *graph.Schema) bool {
	return restored.Restores == current.Restores+1 && restored.Version > current.Version
}

// schemaChanged is called after a schema change. It aborts a pending restore that was planned before
// the change, because the restore would undo the change without reporting it.
func (r *restoreState) schemaChanged(current *graph.Schema) {
	if r.phase == graph.RestoreNone {
		return
	}
	if s, err := graph.DecodeSchema(r.schema); err == nil && !replaces(s, current) {
		r.abort()
	}
}

// stage stores one part of the backup without touching the live data. It returns the reason for
// rejecting the part, or "" on success.
func (r *restoreState) stage(cmd *codec.RestoreCommand, own *graph.ShardDescriptor) (rejected string) {
	if cmd.Part < r.parts {
		return ""
	}
	if r.phase != graph.RestoreStaging || cmd.Part > r.parts {
		return fmt.Sprintf("part %d is out of order: the shard has received %d parts", cmd.Part, r.parts)
	}
	prefix, rows := r.rows.key(codec.LocalStaged), r.unwritten
	err := backup.EachRow(cmd.Rows, func(key, value []byte) error {
		if !codec.IsKnownKey(key) || !own.Owns(graph.Slot(binary.BigEndian.Uint16(key))) || !codec.InBackup(key) ||
			len(prefix)+len(key) > kv.MaxKeySize || codec.IsListKey(key) && edgelist.IsOperand(value) {
			return fmt.Errorf("the row with key %x is not valid backup data for this shard", key)
		}
		rows = append(rows, kv.Row{Key: slices.Concat(prefix, key), Value: bytes.Clone(value)})
		return nil
	})
	if err != nil {
		return err.Error()
	}
	r.unwritten, r.parts, r.dirty = rows, r.parts+1, true
	if cmd.Last {
		r.phase = graph.RestoreStaged
	}
	return ""
}

// abort ends a restore that has not replaced any data.
func (r *restoreState) abort() {
	r.setPhase(graph.RestoreNone)
	r.lastActive = 0
	r.deleteStaged()
}

// install writes restored rows to their final keys. If the current batch deletes the old data,
// install adds the rows to that batch, so that the deletion does not remove them.
func (r *restoreState) install(rows []kv.Row) error {
	if len(r.deletes) > 0 {
		r.unwritten = append(r.unwritten, rows...)
		return nil
	}
	return r.ingester.ingest(r.rows.store, rows)
}

// finishSwitch records that all of the backup's rows have been moved from staging to their final keys.
func (r *restoreState) finishSwitch() {
	r.setPhase(graph.RestoreSwitched)
	r.epoch++
	r.schema, r.cursor, r.needsReload = nil, nil, true
	r.deleteStaged()
}

func (r *restoreState) deleteStaged() {
	prefix := r.rows.key(codec.LocalStaged)
	r.unwritten = slices.DeleteFunc(r.unwritten, func(row kv.Row) bool { return bytes.HasPrefix(row.Key, prefix) })
	r.deleteFamilies(codec.LocalStaged)
}

func (r *restoreState) deleteFamilies(families ...byte) {
	for _, family := range families {
		r.deletes = append(r.deletes, kv.PrefixSpan(r.rows.key(family)))
	}
}

// split returns the restore state of a new child shard, which inherits the parent's restore count (epoch).
func (r *restoreState) split(child shardRows) *restoreState {
	return &restoreState{rows: child, epoch: r.epoch, id: r.lastDone, lastDone: r.lastDone, dirty: r.epoch > 0}
}

func (r *restoreState) load() error {
	row, err := codec.ReadLocal(r.rows.store, r.rows.shard, codec.LocalRestore)
	if row == nil || err != nil {
		return err
	}
	return r.decode(row)
}

func (r *restoreState) write(b kv.Batch) (err error) {
	if !r.dirty {
		return nil
	}
	for _, span := range r.deletes {
		err = cmp.Or(err, b.DeleteRange(span))
	}
	err = cmp.Or(err, setRows(b, append(r.unwritten, r.rows.row(codec.LocalRestore, r.encode()))))
	r.deletes, r.unwritten, r.dirty = nil, nil, false
	return err
}

func (r *restoreState) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{restoreRowVersion, byte(r.phase)}, r.id)
	b = binary.BigEndian.AppendUint64(b, r.lastDone)
	for _, n := range []uint64{r.epoch, r.parts, r.position} {
		b = binary.AppendUvarint(b, n)
	}
	b = wire.AppendBytes(wire.AppendBytes(b, r.schema), r.cursor)
	return binary.AppendUvarint(b, uint64(r.lastActive))
}

func (r *restoreState) decode(b []byte) error {
	if len(b) < 18 || b[0] != restoreRowVersion || graph.RestorePhase(b[1]) > graph.RestoreSwitched {
		return kv.Corruptionf("the stored restore progress record (%d bytes) is invalid", len(b))
	}
	r.phase, r.id, r.lastDone = graph.RestorePhase(b[1]), binary.BigEndian.Uint64(b[2:]), binary.BigEndian.Uint64(b[10:])
	d := wire.Decoder{Rest: b[18:]}
	r.epoch, r.parts, r.position = d.Uvarint(), d.Uvarint(), d.Uvarint()
	r.schema, r.cursor, r.lastActive = bytes.Clone(d.Bytes()), bytes.Clone(d.Bytes()), int64(d.Uvarint())
	return d.Finish()
}
