package restore

import (
	"context"
	"errors"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

const (
	// maxPendingRecords is the number of records that are applied together. It limits the memory for
	// modified lists and for the outboxes.
	maxPendingRecords = 1 << 13
	// backfillVertices is the number of vertices that one step of a backfill scans.
	backfillVertices = 4096
)

// Replay rolls the backup forward to the commit time until, in Unix microseconds. Call DeliverOutboxes first.
//
// rows must call add with the archived change log rows, starting no later than the backup, up to the end of
// a changelog.Round whose time is at least until. The archive keeps the shards of the backup and routes each
// record by its slot, so later splits do not matter. It skips the records that it has already received, so
// the rows may come from segments that overlap.
//
// If omitVersion is not 0, Replay leaves out the schema with that version and all later ones. A schema reaches
// each shard at another commit time, so no time separates it from the writes before it.
func (a *Archive) Replay(
	ctx context.Context, until int64, omitVersion uint64, rows func(add func(row []byte) error) error,
) error {
	r := &replayer{
		network:     newNetwork(),
		until:       until,
		omitVersion: omitVersion,
		pending:     map[uint32][]codec.Record{},
		unhidden:    map[uint32][]graph.Vertex{},
	}
	defer r.close()

	for _, s := range a.shards { // any order: the slots are distinct
		for slot := s.First; slot <= s.Last; slot++ {
			r.shards[slot] = s
			r.received[slot] = s.Position
		}
	}

	if err := r.start(ctx, a, until); err != nil {
		return err
	}
	for _, replica := range r.replicas { // any order: all shards of a backup have the same schema
		r.schema = replica.machine.Views().Peek().Schema
	}

	if err := rows(func(row []byte) error { return r.addRow(ctx, row) }); err != nil {
		return err
	}
	if err := r.finish(ctx); err != nil {
		return err
	}

	a.hasReplayedChanges = a.hasReplayedChanges || r.hasChanges

	// A flush combines the merge operands of each list, which every later scan would otherwise have to repeat.
	return a.store.Flush()
}

// HasReplayedChanges reports whether Replay has applied a change, a schema, a feature level or a step of a backfill.
// If not, the edges and counters are still those of the backup.
func (a *Archive) HasReplayedChanges() bool { return a.hasReplayedChanges }

// A replayer applies the change archive to the shards of a backup.
type replayer struct {
	*network
	until       int64
	omitVersion uint64
	shards      [graph.NumSlots]*Shard
	received    [graph.NumSlots]graph.Position // the last position of each slot in the backup or the rows
	// schema is the newest schema that any shard had by the end of the replay. A shard logs a schema before
	// the changes that use it, so all shards can adopt it at once.
	schema *graph.Schema
	// hasChanges is the result for Archive.HasReplayedChanges.
	hasChanges bool

	pending     map[uint32][]codec.Record // by shard
	pendingSize int
	// unknownIDs holds string IDs from after the end of the replay whose vertex type is not in schema yet.
	unknownIDs []codec.Record
	// unhidden holds the vertices by shard that may be active although edges are hidden on their behalf.
	unhidden map[uint32][]graph.Vertex
}

func (r *replayer) addRow(ctx context.Context, row []byte) (err error) {
	in := codec.ReadRow(row)
	for err == nil && in.Next() {
		late := in.CommitTime > r.until
		switch rec := &in.Rec; {
		case rec.LocalFamily() == codec.LocalLevel:
			if !late {
				err = r.raiseLevel(rec.Props)
			}
		case rec.LocalFamily() == codec.LocalSchema:
			if !late {
				err = r.setSchema(rec.Props)
			}
		case !rec.IsArchived() || rec.Slot() >= graph.NumSlots || r.shards[rec.Slot()] == nil:
			err = kv.Corruptionf("change archive: change %d of kind %d cannot be replayed", rec.Position, rec.Kind)
		case rec.Position > r.received[rec.Slot()]:
			r.received[rec.Slot()] = rec.Position
			if r.selects(rec, late) {
				err = r.add(ctx, rec)
			}
		}
	}
	return errors.Join(err, in.Err())
}

// selects reports whether to replay rec, which is late if it was committed after the end of the replay. An
// edge can have an earlier commit time than the string ID of its destination, because the clocks of two shards
// differ. Late string IDs are therefore replayed too. An unused one is not visible. A late retirement
// or erasure is not, because the vertex may still have data.
func (r *replayer) selects(rec *codec.Record, late bool) bool {
	if rec.Kind != codec.RecState {
		return !late
	}

	key := []byte(rec.Key)
	v, _ := codec.VertexOfKey(key)
	if late && codec.IsStringIDKey(key) && codec.StringIDRow(rec.Props).IsInUse() {
		if !r.schema.HasVertexType(v.Type) {
			r.unknownIDs = append(r.unknownIDs, *rec)
		}
		return true
	}

	// For the same reason, edges can be hidden before their job starts, or unhidden after it has ended.
	if _, isMark := codec.ParseMarkKey(key); isMark {
		mark, _ := codec.DecodeMark(rec.Props) // The end of a job can leave no mark.
		hideStartsLate := late && mark.State == graph.VertexHiding
		jobEndedInTime := !late && len(rec.Props) == 0
		if hideStartsLate || jobEndedInTime {
			id := r.shards[rec.Slot()].ID
			r.unhidden[id] = append(r.unhidden[id], v)
		}
	}
	return !late
}

func (r *replayer) setSchema(encoded []byte) error {
	s, err := graph.DecodeSchema(encoded)
	if err != nil {
		return err
	}
	omitted := r.omitVersion != 0 && s.Version >= r.omitVersion
	if omitted || s.Version <= r.schema.Version {
		return nil
	}

	r.schema = s
	r.hasChanges = true
	return r.forEachShard(func(_ uint32, replica *replica) error {
		_, err := r.apply(replica, codec.EncodeInit(s, 1)) // An initialized shard uses only the schema.
		return err
	})
}

// raiseLevel raises all shards, because the record may come from a shard that was split off after the backup.
func (r *replayer) raiseLevel(encoded []byte) error {
	level, err := codec.DecodeFeatureLevel(encoded)
	if err != nil {
		return err
	}

	r.hasChanges = true
	return r.forEachShard(func(_ uint32, replica *replica) error {
		_, err := r.apply(replica, codec.EncodeRaiseLevel(level))
		return err
	})
}

func (r *replayer) add(ctx context.Context, rec *codec.Record) error {
	id := r.shards[rec.Slot()].ID
	r.pending[id] = append(r.pending[id], *rec)
	r.pendingSize++
	r.hasChanges = true
	if r.pendingSize < maxPendingRecords {
		return nil
	}
	return r.flush(ctx)
}

// flush applies the pending records and delivers their effects on other shards.
func (r *replayer) flush(ctx context.Context) error {
	err := r.forEachShard(func(id uint32, replica *replica) error {
		return replica.machine.Replay(r.until, r.pending[id])
	})
	clear(r.pending)
	r.pendingSize = 0
	if err != nil {
		return err
	}
	return r.waitUntilDelivered(ctx)
}

// finish completes the backfills of new derived counters, because a restore does not continue them.
func (r *replayer) finish(ctx context.Context) error {
	for i := range r.unknownIDs {
		if err := r.add(ctx, &r.unknownIDs[i]); err != nil {
			return err
		}
	}

	for more := true; more; {
		more = false
		err := r.flush(ctx)
		if err == nil {
			err = r.forEachShard(func(_ uint32, replica *replica) error {
				step, ok, err := replica.machine.Views().Peek().NextBackfill(backfillVertices, backfillVertices)
				if ok && err == nil {
					more = true
					r.hasChanges = true
					_, err = r.apply(replica, step.Encode())
				}
				return err
			})
		}
		if err != nil {
			return err
		}
	}
	return r.forEachShard(func(id uint32, replica *replica) error {
		return replica.machine.RestartJobs(r.unhidden[id])
	})
}

// forEachShard calls fn with each replica while it holds the replica's mutex.
func (n *network) forEachShard(fn func(id uint32, r *replica) error) (err error) {
	for id, r := range n.replicas { // any order: the shards are independent
		r.mu.Lock()
		err = errors.Join(err, fn(id, r))
		r.mu.Unlock()
	}
	return err
}
