package replica

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
)

// Head describes the stored state of a replica.
type Head struct {
	Position graph.Position // of the last change
	LastSlot graph.Slot
}

// ReadHead returns the Head of a shard, which is zero if the replica is empty.
func ReadHead(store kv.Reader, id uint32) (head Head, _ error) {
	owners, err := codec.ReadOwners(store, id)
	if err != nil {
		return head, fmt.Errorf("shard %d: %w", id, err)
	}
	own := owners.OfShard(id)
	if own == nil {
		return head, nil
	}

	row, err := codec.ReadLocal(store, id, codec.LocalMeta)
	if err != nil {
		return head, fmt.Errorf("shard %d: %w", id, err)
	}
	meta, err := codec.DecodeMeta(row)
	if err != nil {
		return head, fmt.Errorf("shard %d: %w", id, err)
	}
	return Head{Position: meta.Position, LastSlot: own.Last}, nil
}

// ReadStringID returns the string ID of a vertex, or "" if the store lacks it.
func ReadStringID(store kv.Reader, v graph.Vertex) (string, error) {
	return codec.ReadStringID(store, v)
}

// StoredLog is the change log of a replica that has no Raft group.
type StoredLog struct {
	Schema  *graph.Schema
	Trimmed graph.Position         // the log has the changes after this position
	Origin  *graph.SplitOrigin     // nil unless a split has created the shard
	Slots   *graph.ShardDescriptor // nil if the shard owns none

	machine *state.Machine
}

// OpenStoredLog applies the entries that forEachUnapplied visits to a shard, and returns its change log. The store
// must be a copy that no replica will use, because the entries need not be committed.
func OpenStoredLog(
	store kv.Store, id uint32, forEachUnapplied func(apply func(kv.LogEntry) error) error,
) (*StoredLog, error) {
	m, err := state.Open(state.Config{ID: id, Store: store, Lists: edgelist.DefaultOptions()}, pagecache.New(1<<20))
	if err != nil {
		return nil, err
	}

	err = forEachUnapplied(func(e kv.LogEntry) error {
		if _, err := m.Apply(e); err != nil {
			return err
		}
		if !m.AfterEntry().Write {
			return nil
		}
		return m.Commit()
	})
	if err == nil {
		err = m.Commit()
	}
	if err != nil {
		m.Close()
		return nil, err
	}

	v := m.Views().Peek()
	return &StoredLog{
		Schema:  v.Schema,
		Trimmed: v.ChangesTrimmed,
		Origin:  v.Origin,
		Slots:   v.Descriptor,
		machine: m,
	}, nil
}

// ForEachBatch calls fn with the retained changes after a position, in order.
func (l *StoredLog) ForEachBatch(ctx context.Context, after graph.Position, fn func([]graph.Change) error) error {
	return l.ForEachRows(ctx, after, func(rows [][]byte) error {
		var changes []graph.Change
		for _, row := range rows {
			err := codec.ForEachChange(row, after, func(c *graph.Change) { changes = append(changes, *c) })
			if err != nil {
				return err
			}
		}
		return fn(changes)
	})
}

// ForEachRows is like ForEachBatch, but passes the encoded rows. The first one may include earlier changes.
func (l *StoredLog) ForEachRows(ctx context.Context, after graph.Position, fn func(rows [][]byte) error) error {
	v := l.machine.Views().Peek()
	for after = max(after, l.Trimmed); after < v.Position; {
		rows, through, err := v.ChangeRows(ctx, after)
		if err != nil {
			return err
		}
		if err := fn(rows); err != nil {
			return err
		}
		after = through
	}
	return nil
}

// Close releases the log. It does not close the store.
func (l *StoredLog) Close() { l.machine.Close() }
