package catalog

import (
	"cmp"
	"fmt"
	"slices"
)

// state is the mutable cluster map to which commands are applied. Its Nodes and Shards slices may
// be modified in place. Anything that their elements point to is shared with readers' copies of the
// map, so it must be replaced instead of modified.
type state struct {
	m          Map
	shardIndex map[uint32]int // shard ID to index in m.Shards

	headerDirty, schemaDirty, keysDirty bool // changed since the last writeDirty
	dirtyNodes                          map[string]bool
	dirtyShards                         map[uint32]bool
}

// change holds the new values that one Edit assigns to the cluster map.
type change struct {
	newMap      *Map
	settings    *settings
	keys        *SetKeys
	node        *Node
	deletedNode string // ID of an existing node, or empty
	shards      []Shard
	level       uint32 // 0 if unchanged
	lastBackup  int64  // 0 if unchanged
}

type settings struct {
	replication int
	schema      []byte
}

func newState(m Map) *state {
	m.Nodes, m.Shards = slices.Clone(m.Nodes), slices.Clone(m.Shards)
	w := &state{m: m, dirtyNodes: make(map[string]bool), dirtyShards: make(map[uint32]bool)}
	w.rebuildIndex()
	return w
}

func (w *state) rebuildIndex() {
	w.shardIndex = make(map[uint32]int, len(w.m.Shards))
	for i := range w.m.Shards {
		w.shardIndex[w.m.Shards[i].ID] = i
	}
}

// shard returns the shard with the given ID, or nil if there is none.
func (w *state) shard(id uint32) *Shard {
	if id == CatalogShard && w.m.Version > 0 {
		return &w.m.Catalog
	}
	i, ok := w.shardIndex[id]
	if !ok {
		return nil
	}
	return &w.m.Shards[i]
}

// apply applies one edit. If it returns an error, the state is unchanged.
func (w *state) apply(expected uint64, edit Edit) (changed bool, err error) {
	if k := edit.kind(); w.m.Version == 0 && k != kindInitialize && k != kindFastForward {
		return false, ErrUninitialized
	}
	c, err := edit.evaluate(w)
	if err == nil && w.isNoOp(c) {
		return false, nil // A retried or duplicate edit is not a conflict.
	}
	if seen := edit.targetVersion(w); seen > expected {
		return false, fmt.Errorf("%w: the edited node, shard or setting changed in map version %d, but the edit is based on version %d",
			ErrStale, seen, expected)
	}
	if err != nil {
		return false, err
	}
	w.commit(c)
	return true, nil
}

// isNoOp reports whether the map already has the values in c.
func (w *state) isNoOp(c change) bool {
	if c.newMap != nil || c.deletedNode != "" {
		return false
	}
	if s := c.settings; s != nil && (s.replication != w.m.Replication || string(s.schema) != string(w.m.Schema)) {
		return false
	}
	if c.keys != nil && string(c.keys.Text) != string(w.m.Keys) {
		return false
	}
	if c.level > w.m.Level || c.lastBackup != 0 && c.lastBackup != w.m.LastBackup {
		return false
	}
	if c.node != nil {
		old := w.m.Node(c.node.ID)
		if old == nil {
			return false
		}
		same := *old
		same.Changed = c.node.Changed
		if same != *c.node {
			return false
		}
	}
	return !slices.ContainsFunc(c.shards, func(s Shard) bool {
		old := w.shard(s.ID)
		return old == nil || !sameShard(old, &s)
	})
}

// sameShard reports whether a and b are equal, ignoring the Changed field.
func sameShard(a, b *Shard) bool {
	return a.ID == b.ID && a.First == b.First && a.Last == b.Last && slices.Equal(a.Replicas, b.Replicas) &&
		(a.Moving == nil) == (b.Moving == nil) && (a.Moving == nil || *a.Moving == *b.Moving) &&
		(a.Splitting == nil) == (b.Splitting == nil) && (a.Splitting == nil || *a.Splitting == *b.Splitting) && a.Gen == b.Gen
}

// commit applies c to the cluster map, producing a new version.
func (w *state) commit(c change) {
	w.headerDirty = true
	if c.newMap != nil {
		// The rows of nodes that the new map lacks must be deleted.
		w.markAllDirty()
		oldNodes := w.dirtyNodes
		*w = *newState(*c.newMap)
		w.dirtyNodes = oldNodes
		w.markAllDirty()
		return
	}
	w.m.Version++
	if c.settings != nil {
		w.m.SettingsVersion = w.m.Version
		w.m.Replication, w.m.Schema = c.settings.replication, c.settings.schema
		w.schemaDirty = true
	}
	if c.keys != nil {
		w.m.KeysVersion, w.m.Keys = w.m.Version, c.keys.Text
		w.keysDirty = true
	}
	w.m.Level = max(w.m.Level, c.level)
	w.m.LastBackup = cmp.Or(c.lastBackup, w.m.LastBackup)
	if c.node != nil {
		c.node.Changed = w.m.Version
		w.m.Nodes = putNode(w.m.Nodes, *c.node)
		w.dirtyNodes[c.node.ID] = true
	}
	if i, found := findNode(w.m.Nodes, c.deletedNode); found {
		w.m.Nodes, w.m.DeletionVersion = slices.Delete(w.m.Nodes, i, i+1), w.m.Version
		w.dirtyNodes[c.deletedNode] = true
	}
	for _, s := range c.shards {
		s.Changed = w.m.Version
		w.putShard(s)
	}
	w.m.Bootstrapping = w.m.Bootstrapping && !w.m.fullyReplicated()
}

func (w *state) putShard(s Shard) {
	w.dirtyShards[s.ID] = true
	if old := w.shard(s.ID); old != nil {
		*old = s
		return
	}
	i, _ := slices.BinarySearchFunc(w.m.Shards, s.First, func(o Shard, first uint16) int { return int(o.First) - int(first) })
	w.m.Shards = slices.Insert(w.m.Shards, i, s)
	w.rebuildIndex()
}

func (w *state) markAllDirty() {
	w.headerDirty, w.schemaDirty, w.keysDirty = true, true, w.m.KeysVersion > 0
	for _, n := range w.m.Nodes {
		w.dirtyNodes[n.ID] = true
	}
	w.dirtyShards[CatalogShard] = true
	for _, s := range w.m.Shards {
		w.dirtyShards[s.ID] = true
	}
}

// snapshot returns an immutable copy of the map.
func (w *state) snapshot() *Map {
	m := w.m
	m.Nodes, m.Shards = slices.Clone(m.Nodes), slices.Clone(m.Shards)
	return &m
}
