package catalog

import (
	"fmt"
	"slices"

	"github.com/lianadb/liana/kv"
)

// This file defines the effect of each edit to the cluster map. It is part of the replicated state
// machine, so new behavior must be enabled only once all nodes support it (see Map.Level).
// Otherwise catalog replicas diverge during a rolling upgrade.

func (c Initialize) targetVersion(*state) uint64 { return 0 }

func (c Initialize) evaluate(w *state) (change, error) {
	switch {
	case w.m.Version == 0 && c.Map.Version != 1:
		return change{}, fmt.Errorf("%w: the initial cluster map has version %d, not 1", ErrRejected, c.Map.Version)
	case w.m.Version == 0:
		return change{newMap: c.Map}, nil
	case c.Map.ClusterID != w.m.ClusterID:
		return change{}, fmt.Errorf("%w: the catalog already belongs to cluster %s and cannot be initialized for cluster %s",
			ErrRejected, w.m.ClusterID, c.Map.ClusterID)
	}
	return change{}, nil
}

func (c FastForward) targetVersion(*state) uint64 { return 0 }

func (c FastForward) evaluate(w *state) (change, error) {
	switch {
	case c.Map.Version <= w.m.Version:
		return change{}, nil
	case w.m.Version > 0 && c.Map.ClusterID != w.m.ClusterID:
		return change{}, fmt.Errorf("%w: the map belongs to cluster %s, not %s", ErrRejected, c.Map.ClusterID, w.m.ClusterID)
	}
	return change{newMap: c.Map}, nil
}

func (c RegisterNode) targetVersion(w *state) uint64 { return nodeChanged(w, c.ID) }
func (c SetNodeState) targetVersion(w *state) uint64 { return nodeChanged(w, c.ID) }

func nodeChanged(w *state, id string) uint64 {
	if n := w.m.Node(id); n != nil {
		return n.Changed
	}
	return 0
}

func (c RegisterNode) evaluate(w *state) (change, error) {
	n := Node{
		ID: c.ID, Incarnation: c.Incarnation, PeerAddr: c.PeerAddr, GRPCAddr: c.GRPCAddr,
		Gateway: c.Gateway, Storage: c.Storage, Zone: c.Zone, State: Active, Level: c.Level, Changed: w.m.Version,
	}
	if err := n.validate(w.m.Version); err != nil {
		return change{}, fmt.Errorf("%w: %w", ErrRejected, err)
	}
	if c.Level < w.m.Level {
		return change{}, fmt.Errorf("%w: node %s has feature level %d, but the cluster requires level %d: "+
			"upgrade the node", ErrRejected, c.ID, c.Level, w.m.Level)
	}
	old := w.m.Node(c.ID)
	if old == nil {
		if len(w.m.Nodes) >= MaxNodes {
			return change{}, fmt.Errorf("%w: the cluster has reached the limit of %d nodes, including removed ones",
				ErrRejected, MaxNodes)
		}
		return change{node: &n}, nil
	}
	switch {
	case old.State == Removed:
		return change{}, fmt.Errorf("%w: node ID %s cannot be reused: start the node with an empty data directory "+
			"to join with a new ID", ErrRemoved, c.ID)
	case old.Incarnation != 0 && c.Incarnation != 0 && old.Incarnation != c.Incarnation:
		return change{}, fmt.Errorf("%w: node %s was registered with incarnation %016x but now has %016x: its data was wiped, or another "+
			"node uses its ID. Start it with a new ID, and remove the old one with `liana cluster remove-node %s`",
			ErrWiped, c.ID, old.Incarnation, c.Incarnation, c.ID)
	case old.Storage && !c.Storage && len(shardsOn(&w.m, c.ID)) > 0:
		return change{}, fmt.Errorf("%w: node %s holds replicas of %d shards and cannot drop the storage role: "+
			"drain it first with `liana cluster drain %s`", ErrRejected, c.ID, len(shardsOn(&w.m, c.ID)), c.ID)
	}
	n.State = old.State
	if n.Incarnation == 0 {
		n.Incarnation = old.Incarnation
	}
	return change{node: &n}, nil
}

func (c SetNodeState) evaluate(w *state) (change, error) {
	old := w.m.Node(c.ID)
	if old == nil {
		return change{}, fmt.Errorf("node %q is %w", c.ID, ErrNotFound)
	}
	n := *old
	n.State = c.State
	switch {
	case n.State == old.State:
		return change{node: &n}, nil
	case old.State == Removed:
		return change{}, fmt.Errorf("%w: node %s cannot become %v again", ErrRemoved, c.ID, c.State)
	case n.validate(w.m.Version) != nil:
		return change{}, fmt.Errorf("%w: %w", ErrRejected, n.validate(w.m.Version))
	case c.State == Removed && len(shardsOn(&w.m, c.ID)) > 0:
		return change{}, fmt.Errorf("%w: node %s still holds replicas of %d shards: drain it with `liana cluster drain %s` and wait "+
			"until it is empty", ErrRejected, c.ID, len(shardsOn(&w.m, c.ID)), c.ID)
	}
	return change{node: &n}, nil
}

func (c DeleteGateway) targetVersion(w *state) uint64 { return nodeChanged(w, c.ID) }

func (c DeleteGateway) evaluate(w *state) (change, error) {
	switch n := w.m.Node(c.ID); {
	case n == nil || n.State == Removed:
		return change{}, nil
	case n.Storage:
		return change{}, fmt.Errorf("%w: node %s has the storage role and must be removed instead", ErrRejected, c.ID)
	}
	return change{deletedNode: c.ID}, nil
}

func (c SetReplicas) targetVersion(w *state) uint64  { return shardChanged(w, c.Shard) }
func (c SetReplicaID) targetVersion(w *state) uint64 { return shardChanged(w, c.Shard) }
func (c StartMove) targetVersion(w *state) uint64    { return shardChanged(w, c.Shard) }
func (c FinishMove) targetVersion(w *state) uint64   { return shardChanged(w, c.Shard) }
func (c CancelMove) targetVersion(w *state) uint64   { return shardChanged(w, c.Shard) }
func (c FinishSplit) targetVersion(w *state) uint64  { return shardChanged(w, c.Shard) }
func (c StartSplit) targetVersion(w *state) uint64   { return shardChanged(w, c.Shard) }

func shardChanged(w *state, id uint32) uint64 {
	if s := w.shard(id); s != nil {
		return s.Changed
	}
	return 0
}

// cloneShard returns a copy of a shard. The caller may modify the copy's Replicas slice.
func (w *state) cloneShard(id uint32) (Shard, error) {
	s := w.shard(id)
	if s == nil {
		return Shard{}, fmt.Errorf("shard %d is %w", id, ErrNotFound)
	}
	out := *s
	out.Replicas = slices.Clone(s.Replicas)
	return out, nil
}

// shardChange validates the modified shard s and returns a change that stores s in the cluster map.
func (w *state) shardChange(s Shard) (change, error) {
	s.Changed = w.m.Version
	if err := w.m.validatePlacement(&s); err != nil {
		return change{}, fmt.Errorf("%w: %w", ErrRejected, err)
	}
	return change{shards: []Shard{s}}, nil
}

func (c SetReplicas) evaluate(w *state) (change, error) {
	s, err := w.cloneShard(c.Shard)
	if err != nil {
		return change{}, err
	}
	if s.Moving != nil {
		return change{}, moveInProgressError(&s)
	}
	s.Replicas = c.Replicas
	return w.shardChange(s)
}

func moveInProgressError(s *Shard) error {
	return fmt.Errorf("%w: %s is moving from %q to %q: finish or cancel that move first",
		ErrRejected, ShardName(s.ID), s.Moving.From, s.Moving.To)
}

func (c SetReplicaID) evaluate(w *state) (change, error) {
	s, err := w.cloneShard(c.Shard)
	if err != nil {
		return change{}, err
	}
	name := func(old string) error {
		if old != "" && old != c.ID {
			return fmt.Errorf("%w: the replica of %s on node %s already has ID %s, not %q",
				ErrRejected, ShardName(c.Shard), c.Node, old, c.ID)
		}
		return nil
	}
	switch i := s.ReplicaIndex(c.Node); {
	case i >= 0:
		err = name(s.Replicas[i].ID)
		s.Replicas[i].ID = c.ID
	case s.Moving != nil && s.Moving.To == c.Node:
		err = name(s.Moving.ID)
		s.Moving = &Move{From: s.Moving.From, To: s.Moving.To, ID: c.ID, Next: s.Moving.Next}
	default:
		err = fmt.Errorf("the replica of %s on node %q is %w", ShardName(c.Shard), c.Node, ErrNotFound)
	}
	if err != nil {
		return change{}, err
	}
	return w.shardChange(s)
}

func (c StartMove) evaluate(w *state) (change, error) {
	s, err := w.cloneShard(c.Shard)
	if err != nil {
		return change{}, err
	}
	if s.Moving != nil {
		if s.Moving.From != c.From || s.Moving.To != c.To || s.Moving.Next != c.Next {
			return change{}, moveInProgressError(&s)
		}
		return change{shards: []Shard{s}}, nil // already in progress
	}
	if s.Splitting != nil {
		return change{}, fmt.Errorf("%w: %s cannot move until shard %d has been split off",
			ErrRejected, ShardName(s.ID), s.Splitting.New)
	}
	s.Moving = &Move{From: c.From, To: c.To, Next: c.Next}
	for _, to := range []string{c.To, c.Next} {
		if n := w.m.Node(to); n != nil && n.State != Active {
			return change{}, fmt.Errorf("%w: %s cannot move to node %s, which is %v", ErrRejected, ShardName(c.Shard), to, n.State)
		}
	}
	return w.shardChange(s)
}

func (c FinishMove) evaluate(w *state) (change, error) {
	s, err := w.cloneShard(c.Shard)
	if err != nil {
		return change{}, err
	}
	v := s.Moving
	switch {
	case v == nil:
		return change{}, fmt.Errorf("%w: %s has no replica move in progress", ErrRejected, ShardName(c.Shard))
	case v.To != "" && v.ID == "":
		return change{}, fmt.Errorf("%w: the replica of %s on node %s has no ID yet, so the move cannot finish", ErrRejected, ShardName(c.Shard), v.To)
	}
	arrived := Replica{Node: v.To, ID: v.ID}
	switch i := s.ReplicaIndex(v.From); {
	case v.From == "":
		s.Replicas = append(s.Replicas, arrived)
	case v.To == "":
		s.Replicas = slices.Delete(s.Replicas, i, i+1)
	default:
		s.Replicas[i] = arrived
	}
	s.Moving = nil
	if v.Next != "" {
		s.Moving = &Move{To: v.Next}
	}
	return w.shardChange(s)
}

func (c CancelMove) evaluate(w *state) (change, error) {
	s, err := w.cloneShard(c.Shard)
	if err != nil {
		return change{}, err
	}
	s.Moving = nil
	return w.shardChange(s)
}

func (c SetSchema) targetVersion(w *state) uint64      { return w.m.SettingsVersion }
func (c SetReplication) targetVersion(w *state) uint64 { return w.m.SettingsVersion }

func (c SetSchema) evaluate(w *state) (change, error) {
	return change{settings: &settings{replication: w.m.Replication, schema: c.Text}}, nil
}

func (c SetReplication) evaluate(w *state) (change, error) {
	if err := validateReplication(c.Replicas); err != nil {
		return change{}, fmt.Errorf("%w: %w", ErrRejected, err)
	}
	return change{settings: &settings{replication: c.Replicas, schema: w.m.Schema}}, nil
}

func (c SetKeys) targetVersion(w *state) uint64 { return w.m.KeysVersion }

func (c SetKeys) evaluate(*state) (change, error) { return change{keys: &c}, nil }

func (c RaiseLevel) targetVersion(*state) uint64 { return 0 }

func (c RaiseLevel) evaluate(w *state) (change, error) {
	if lowest := w.m.LowestLevel(); c.Level > lowest {
		return change{}, fmt.Errorf("%w: cannot raise the feature level to %d: a node supports only level %d", ErrRejected, c.Level, lowest)
	}
	return change{level: max(c.Level, w.m.Level)}, nil
}

func (c StartSplit) evaluate(w *state) (change, error) {
	s, err := w.cloneShard(c.Shard)
	if err != nil {
		return change{}, err
	}
	want := Split{At: c.At, New: c.New}
	if s.Splitting != nil {
		if *s.Splitting == want {
			return change{shards: []Shard{s}}, nil // already in progress
		}
		return change{}, fmt.Errorf("%w: %s is already being split at slot %d into shard %d",
			ErrRejected, ShardName(c.Shard), s.Splitting.At, s.Splitting.New)
	}
	if w.isSplitDone(c.Shard, want) {
		return change{}, nil
	}
	if err := w.checkSplit(&s, want); err != nil {
		return change{}, err
	}
	s.Splitting = &want
	return w.shardChange(s)
}

func (w *state) isSplitDone(id uint32, v Split) bool {
	s, child := w.shard(id), w.shard(v.New)
	return child != nil && child.First == v.At && int(s.Last) == int(v.At)-1
}

func (w *state) checkSplit(s *Shard, v Split) error {
	switch {
	case s.Moving != nil:
		return moveInProgressError(s)
	case s.ID == CatalogShard || v.New == CatalogShard:
		return fmt.Errorf("%w: the catalog has no slots and cannot be split", ErrRejected)
	case w.shard(v.New) != nil || v.New >= kv.NumSlots:
		return fmt.Errorf("%w: shard ID %d is in use or exceeds the maximum of %d", ErrRejected, v.New, kv.NumSlots-1)
	case v.At <= s.First || v.At > s.Last:
		return fmt.Errorf("%w: shard %d has slots %d to %d and cannot be split at slot %d: both parts need at least one slot",
			ErrRejected, s.ID, s.First, s.Last, v.At)
	}
	for i := range w.m.Shards {
		if o := w.m.Shards[i].Splitting; o != nil && o.New == v.New && w.m.Shards[i].ID != s.ID {
			return fmt.Errorf("%w: the split of shard %d has already reserved shard ID %d", ErrRejected, w.m.Shards[i].ID, v.New)
		}
	}
	return nil
}

func (c FinishSplit) evaluate(w *state) (change, error) {
	s, err := w.cloneShard(c.Shard)
	if err != nil {
		return change{}, err
	}
	v := Split{At: c.At, New: c.New}
	if w.isSplitDone(c.Shard, v) {
		return change{}, nil
	}
	if s.Splitting != nil && *s.Splitting != v {
		return change{}, fmt.Errorf("%w: %s is already being split at slot %d into shard %d",
			ErrRejected, ShardName(c.Shard), s.Splitting.At, s.Splitting.New)
	}
	if err := w.checkSplit(&s, v); err != nil {
		return change{}, err
	}
	child := Shard{ID: c.New, First: c.At, Last: s.Last, Gen: s.Gen + 1}
	for _, r := range s.Replicas {
		child.Replicas = append(child.Replicas, Replica{Node: r.Node})
	}
	s.Last, s.Gen, s.Splitting = c.At-1, s.Gen+1, nil
	return change{shards: []Shard{s, child}}, nil
}

func (c RecordBackup) targetVersion(*state) uint64 { return 0 }

func (c RecordBackup) evaluate(*state) (change, error) { return change{lastBackup: c.Time}, nil }
