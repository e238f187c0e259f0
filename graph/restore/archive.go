// Package restore prepares a backup for verification and restore.
//
// A backup contains each shard's state, including its outbox, the queue of updates for other
// shards. An [Archive] loads the shards into a temporary store and delivers the queued updates. It
// uses the same state machine and outbox code as a running cluster, but no Raft. The resulting rows
// are consistent and can be restored into any number of shards.
//
// For a point-in-time restore, [Archive.Replay] then applies the change archive in the same way.
//
// An undo reads the change archive with [ForEachChange], and single vertices of a backup with a [Lookup].
package restore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// An Archive holds the shards of a backup in a scratch store. It is not safe for concurrent use.
type Archive struct {
	store  kv.Store
	shards map[uint32]*Shard

	hasReplayedChanges bool
}

// New returns an Archive that uses store, which must be empty.
func New(store kv.Store) *Archive {
	return &Archive{store: store, shards: map[uint32]*Shard{}}
}

// Shard describes one shard of a backup.
type Shard struct {
	ID          uint32
	First, Last graph.Slot
	Position    graph.Position // position of the last change
	Time        int64          // log time in Unix microseconds
}

// Load adds a shard to the archive. rows must call add with each of the shard's rows in key order.
func (a *Archive) Load(s Shard, rows func(add func(key, value []byte) error) error) (err error) {
	if s.ID >= graph.MaxShards || s.First > s.Last || s.Last >= graph.NumSlots || a.shards[s.ID] != nil {
		return kv.Corruptionf("backup: shard %d with slots %d to %d is invalid or appears twice", s.ID, s.First, s.Last)
	}

	r, err := a.store.Replace(codec.ShardParts(s.ID, &graph.ShardDescriptor{First: s.First, Last: s.Last, Shard: s.ID}))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()

	err = rows(func(key, value []byte) error {
		if !codec.IsKnownKey(key) {
			return kv.Corruptionf("key %x has an unknown row type", key)
		}
		return r.Set(key, value)
	})
	if err == nil {
		err = r.Commit(nil)
	}
	if err != nil {
		return fmt.Errorf("shard %d: %w", s.ID, err)
	}

	a.shards[s.ID] = &s
	return nil
}

// Check verifies the data in the archive. Call DeliverOutboxes first.
func (a *Archive) Check(ctx context.Context, progress func(check.Progress)) (check.Report, error) {
	return check.Offline(ctx, a.store, progress)
}

// NeedsRepair reports whether the backup was taken before the repair after a recovery had ended.
func (a *Archive) NeedsRepair() (bool, error) {
	for id := range a.shards { // any order: one match is enough
		row, err := a.store.Get(nil, codec.AppendLocalKey(nil, id, codec.LocalRecoveries))
		if errors.Is(err, kv.ErrNotFound) {
			continue
		}
		if err != nil {
			return false, err
		}

		recoveries, err := codec.DecodeRecoveries(row)
		if err != nil {
			return false, err
		}
		if recoveries.NeedsRepair() {
			return true, nil
		}
	}
	return false, nil
}

// Schema returns the newest schema of any shard in encoded form, and the highest position
// that any shard has reached.
func (a *Archive) Schema() (schema []byte, last graph.Position, err error) {
	var s *graph.Schema
	for id := range a.shards { // any order: computes maximums
		encoded, err := codec.ReadLocal(a.store, id, codec.LocalSchema)
		if err != nil {
			return nil, 0, err
		}
		decoded, err := graph.DecodeSchema(encoded)
		if err != nil {
			return nil, 0, kv.Corruptionf("%w", err)
		}
		if s == nil || decoded.Version > s.Version {
			s = decoded
			schema = encoded
		}

		row, err := codec.ReadLocal(a.store, id, codec.LocalMeta)
		if err != nil {
			return nil, 0, err
		}
		meta, err := codec.DecodeMeta(row)
		if err != nil {
			return nil, 0, err
		}
		last = max(last, meta.Position)
	}
	return schema, last, nil
}

// FeatureLevel returns the highest feature level of any shard. A cluster needs that level to restore the rows.
func (a *Archive) FeatureLevel() (highest uint32, _ error) {
	for id := range a.shards { // any order: computes a maximum
		level, err := codec.ReadFeatureLevel(a.store, id)
		if err != nil {
			return 0, err
		}
		highest = max(highest, level)
	}
	return highest, nil
}

// Rows calls fn in key order with the rows to restore for the slots from first to last, inclusive.
func (a *Archive) Rows(first, last graph.Slot, fn func(key, value []byte) error) error {
	span := codec.DataSpan(&graph.ShardDescriptor{First: first, Last: last})
	return kv.ForEach(a.store, span, func(key, value []byte) error {
		if !codec.InBackup(key) {
			return nil
		}
		return fn(key, value)
	})
}

// SlotBytes returns the total size of the keys and values that Rows yields, indexed by slot.
func (a *Archive) SlotBytes(ctx context.Context) ([]uint64, error) {
	sizes := make([]uint64, graph.NumSlots)
	err := a.Rows(0, graph.NumSlots-1, func(key, value []byte) error {
		sizes[binary.BigEndian.Uint16(key)] += uint64(len(key) + len(value))
		return ctx.Err()
	})
	return sizes, err
}
