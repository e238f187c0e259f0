package catalog

import (
	"fmt"
	"slices"

	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

// state is the mutable cluster map to which commands are applied. Its Nodes and Shards slices may
// be modified in place. Anything that their elements point to is shared with readers' copies of the
// map, so it must be replaced instead of modified.
type state struct {
	m       Map
	written uint64 // version of m that the store holds, or 0 if all rows must be replaced
}

// A change assigns the new values of an accepted edit. It runs after the map's version was
// incremented. A nil change means that the map already has these values.
type change func()

// snapshot returns an immutable copy of the map.
func (w *state) snapshot() *Map {
	m := w.m
	m.Nodes, m.Shards = slices.Clone(m.Nodes), slices.Clone(m.Shards)
	return &m
}

// apply applies one edit. If it returns an error, the state is unchanged.
func (w *state) apply(expected uint64, edit Edit) (changed bool, err error) {
	commit, err := w.evaluate(edit)
	if err == nil && commit == nil {
		return false, nil // A retried or duplicate edit is not a conflict.
	}
	if seen := w.targetVersion(edit); seen > expected {
		return false, fmt.Errorf("%w: the edited node, shard or setting changed in map version %d, "+
			"but the edit is based on version %d", ErrStale, seen, expected)
	}
	if err != nil {
		return false, err
	}
	w.m.Version++
	commit()
	w.m.Bootstrapping = w.m.Bootstrapping && !w.m.fullyReplicated()
	return true, nil
}

// shardEdit is an edit of one shard.
type shardEdit interface{ GetShard() uint32 }

// targetVersion returns the map version at which the edited node, shard or setting last changed. It
// returns 0 if that target does not exist, or if the edit cannot conflict with another.
func (w *state) targetVersion(edit Edit) uint64 {
	var node *Node
	switch e := edit.(type) {
	case *catalogv1.SetSchema, *catalogv1.SetReplication:
		return w.m.SettingsVersion
	case *catalogv1.SetKeys:
		return w.m.KeysVersion
	case shardEdit:
		if s := w.m.Shard(e.GetShard()); s != nil {
			return s.Changed
		}
	case *catalogv1.RegisterNode:
		node = w.m.Node(e.Node.GetId())
	case *catalogv1.SetNodeState:
		node = w.m.Node(e.Id)
	case *catalogv1.DeleteGateway:
		node = w.m.Node(e.Id)
	}

	if node == nil {
		return 0
	}
	return node.Changed
}

// WithEdits returns the map that a catalog with the map m has after the edits, or the first rejection.
func (m *Map) WithEdits(edits []Edit) (*Map, error) {
	w := &state{m: *m}
	w.m = *w.snapshot()
	for _, e := range edits {
		if _, err := w.apply(AnyVersion, e); err != nil {
			return nil, fmt.Errorf("%s: %w", EditName(e), err)
		}
	}
	return w.snapshot(), nil
}
