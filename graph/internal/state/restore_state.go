package state

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

const (
	// restoreActivityInterval is the minimum time between updates of the stored LastActive.
	restoreActivityInterval = time.Minute
	// restoreIdleTimeout is how long a restore continues to block shard splits after its client's
	// last command.
	restoreIdleTimeout = 10 * time.Minute
)

// restoreState tracks the current restore and counts the earlier ones.
type restoreState struct {
	upload
	deletes     []kv.Span // written before all other changes of the batch
	unwritten   []kv.Row
	needsReload bool // the other components still describe the replaced data
}

// epoch returns the delivery epoch, which is the number of committed restores.
func (r *restoreState) epoch() codec.Epoch { return r.Restore.Epoch }

// staging reports whether a restore is active and the shard may still abort it.
func (r *restoreState) staging() bool { return r.Active && r.Phase < graph.UploadPrepared }

// closed reports whether the shard is rejecting requests because a restore is in progress.
func (r *restoreState) closed() bool {
	return r.Active && r.Phase >= graph.UploadPrepared && r.Phase != graph.UploadAborted
}

func (r *restoreState) blocksSplit(now int64) bool {
	receivingParts := r.staging() && now < r.idleAt()
	return r.closed() || receivingParts
}

func (r *restoreState) idleAt() int64 {
	return r.Restore.LastActive + restoreIdleTimeout.Microseconds()
}

// touch records that the client performing the restore is still active.
func (r *restoreState) touch(now int64) {
	if r.staging() && now-r.Restore.LastActive >= restoreActivityInterval.Microseconds() {
		r.Restore.LastActive = now
		r.dirty = true
	}
}

// replaces reports whether restored was planned (see graph.Schema.Restored) with knowledge of current.
func replaces(restored, current *graph.Schema) bool {
	return restored.Restores == current.Restores+1 && restored.Version > current.Version
}

// schemaChanged is called after a schema change. It aborts a pending restore that was planned before
// the change, because the restore would undo the change without reporting it.
func (r *restoreState) schemaChanged(current *graph.Schema) {
	if !r.staging() {
		return
	}
	if s, err := graph.DecodeSchema(r.Restore.Schema); err == nil && !replaces(s, current) {
		r.abort()
	}
}

// abort ends a restore that has not replaced any data. Only a prepared shard waits to be released,
// because other shards may then be prepared too.
func (r *restoreState) abort() {
	r.Active = r.Phase == graph.UploadPrepared
	r.setPhase(graph.UploadAborted)
	r.discardStaged()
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
	r.setPhase(graph.UploadCommitted)
	r.Restore.Epoch++
	r.needsReload = true
	r.discardStaged()
}

// discardStaged deletes the staged rows and the progress of the current restore.
func (r *restoreState) discardStaged() {
	r.Restore = codec.RestoreProgress{Epoch: r.epoch()}
	prefix := r.rows.key(codec.LocalStaged)
	r.unwritten = slices.DeleteFunc(r.unwritten, func(row kv.Row) bool { return bytes.HasPrefix(row.Key, prefix) })
	r.deleteFamilies(codec.LocalStaged)
}

func (r *restoreState) deleteFamilies(families ...byte) {
	for _, family := range families {
		r.deletes = append(r.deletes, kv.PrefixSpan(r.rows.key(family)))
	}
}

// split returns the restore state of a new child shard, which inherits the committed restores.
func (r *restoreState) split(child shardRows) *restoreState {
	c := &restoreState{upload: upload{rows: child, dirty: r.epoch() > 0}}
	c.LastCommitted, c.Restore.Epoch = r.LastCommitted, r.epoch()
	return c
}

func (r *restoreState) load() error {
	return loadRow(r.rows, codec.LocalRestore, &r.UploadState, codec.DecodeUploadState)
}

func (r *restoreState) write(b kv.Batch) (err error) {
	if !r.dirty {
		return nil
	}
	for _, span := range r.deletes {
		err = cmp.Or(err, b.DeleteRange(span))
	}
	err = cmp.Or(err, setRows(b, append(r.unwritten, r.rows.row(codec.LocalRestore, r.Encode()))))
	r.deletes = nil
	r.unwritten = nil
	r.dirty = false
	return err
}
