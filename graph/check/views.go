package check

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// A viewSet holds one view of each local replica. The views are acquired at different times.
type viewSet struct {
	all    []*view.View
	bySlot [graph.NumSlots]*view.View
	schema *graph.Schema // the newest in any view
}

// add takes the results of a call that acquires a view. It returns err if that is non-nil.
// Otherwise it adds v to the set, which becomes responsible for releasing v.
func (s *viewSet) add(v *view.View, err error) error {
	if err != nil {
		return err
	}
	s.all = append(s.all, v)

	if v.Restoring {
		return fmt.Errorf("shard %d is being restored: %w", v.Shard, kv.ErrNotLeader)
	}
	if v.Load.InProgress() {
		return fmt.Errorf("shard %d: %w", v.Shard, graph.ErrLoading)
	}

	s.schema = newerSchema(s.schema, v.Schema)
	if v.Descriptor == nil {
		return nil
	}
	for slot := v.Descriptor.First; slot <= v.Descriptor.Last; slot++ {
		// During a shard split, the views of the old and new shards may both include a slot. Use the
		// view with the newer descriptor.
		if old := s.bySlot[slot]; old == nil || old.Descriptor.Version < v.Descriptor.Version {
			s.bySlot[slot] = v
		}
	}
	return nil
}

func (s *viewSet) release() {
	for _, v := range s.all {
		v.Release()
	}
	s.all = nil
}

// of returns the view of the shard that stores v, or nil if that shard has no replica on this node.
func (s *viewSet) of(v graph.Vertex) *view.View { return s.bySlot[graph.SlotOf(v)] }

func newerSchema(a, b *graph.Schema) *graph.Schema {
	if a == nil {
		return b
	}
	if b != nil && b.Version > a.Version {
		return b
	}
	return a
}

func ownedSlots(v *view.View) int {
	if v.Descriptor == nil {
		return 0
	}
	return int(v.Descriptor.Last-v.Descriptor.First) + 1
}

// openList bypasses the page cache, so that a check sees what is stored and evicts nothing.
func openList(v *view.View, l graph.ListKey) (*edgelist.List, error) {
	list, err := edgelist.Open(&codec.UncachedSource{Key: l, Rows: v.Snapshot})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", listName(v.Schema, l), err)
	}
	return list, nil
}

func forEachInList(ctx context.Context, v *view.View, l graph.ListKey, fn func(*edgelist.Edge) error) error {
	list, err := openList(v, l)
	if err != nil {
		return err
	}
	return view.ForEachEdge(ctx, list, fn)
}

type entryVisitor func(*graph.EdgeTypeDef, graph.ListKey, *edgelist.Edge) error

// forEachEntry calls fn with the entries of all lists of a view, except the lists in skip.
func forEachEntry(ctx context.Context, v *view.View, skip map[graph.ListKey]bool, fn entryVisitor) error {
	if v.Schema == nil {
		return nil
	}
	return v.Scan(ctx, func(row *view.StoredRow) error {
		if row.Kind != codec.FamilyList || skip[row.List] {
			return nil
		}
		def, ok := v.Schema.EdgeTypeByID(row.List.Type)
		if !ok {
			return kv.Corruptionf("%s: the edge type is not in the schema", listName(v.Schema, row.List))
		}
		return forEachInList(ctx, v, row.List, func(e *edgelist.Edge) error { return fn(def, row.List, e) })
	})
}

// forEachOutboxRecord calls fn with each outbox record that is addressed to the given shard and has
// a position greater than after.
func forEachOutboxRecord(v *view.View, to uint32, after graph.Position, fn func(*codec.Record)) error {
	err := v.ScanOutbox(to, after, func(row []byte, _ graph.Position) (bool, error) {
		return true, codec.ForEachRecordAfter(after, row, fn)
	})
	if err != nil {
		return fmt.Errorf("shard %d: outbox to shard %d: %w", v.Shard, to, err)
	}
	return nil
}

// streamPositions returns the positions of the last outbox records sent to and received from
// each other shard.
func streamPositions(streams map[uint32]*codec.Stream) (sent, received map[uint32]graph.Position) {
	sent = map[uint32]graph.Position{}
	received = map[uint32]graph.Position{}
	for remote, s := range streams { // any order: fills maps
		sent[remote], received[remote] = s.Last, s.Cursor
	}
	return sent, received
}
