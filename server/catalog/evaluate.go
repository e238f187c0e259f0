package catalog

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"

	"github.com/lianadb/liana/kv"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

// This file defines the effect of each edit to the cluster map. It is part of the replicated state
// machine, so new behavior must be enabled only once all nodes support it (see Map.Level).
// Otherwise catalog replicas diverge during a rolling upgrade.

func rejectf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrRejected, fmt.Errorf(format, args...))
}

// evaluate returns the effect of an edit without modifying w.
func (w *state) evaluate(edit Edit) (change, error) {
	switch e := edit.(type) {
	case *catalogv1.Initialize:
		if v := e.Map.GetVersion(); v != 1 {
			return nil, rejectf("the initial cluster map has version %d, not 1", v)
		}
		return w.replaceMap(mapFromProto(e.Map))
	case *catalogv1.FastForward:
		if e.Map.GetVersion() <= w.m.Version {
			return nil, nil
		}
		return w.replaceMap(mapFromProto(e.Map))
	}

	if w.m.Version == 0 {
		return nil, ErrUninitialized
	}

	switch e := edit.(type) {
	case *catalogv1.RegisterNode:
		return w.registerNode(NodeFromProto(e.Node))
	case *catalogv1.SetNodeState:
		return w.setNodeState(e.Id, NodeState(e.State))
	case *catalogv1.DeleteGateway:
		return w.deleteGateway(e.Id)
	case shardEdit:
		return w.editShard(e)
	}

	return w.editSettings(edit)
}

// replaceMap installs m if it is newer than the catalog's map.
func (w *state) replaceMap(m Map) (change, error) {
	if err := m.Validate(); err != nil {
		return nil, rejectf("invalid cluster map: %w", err)
	}
	if w.m.Version > 0 && m.ClusterID != w.m.ClusterID {
		return nil, rejectf("the catalog already belongs to cluster %s, but the map is of cluster %s",
			w.m.ClusterID, m.ClusterID)
	}
	if m.Version <= w.m.Version {
		return nil, nil
	}
	return func() { *w = state{m: m} }, nil
}

// editSettings evaluates the edits that change neither a node nor a shard.
func (w *state) editSettings(edit Edit) (change, error) {
	next := w.m
	same := false
	next.Version++

	switch e := edit.(type) {
	case *catalogv1.SetSchema:
		next.Schema, next.SettingsVersion, same = e.Text, next.Version, bytes.Equal(e.Text, w.m.Schema)
	case *catalogv1.SetReplication:
		next.Replication = int(e.Replicas)
		next.SettingsVersion = next.Version
		same = next.Replication == w.m.Replication
	case *catalogv1.SetPrimaryRegion:
		if e.Region == "" || len(w.m.ActiveStorageNodes(e.Region)) == 0 {
			return nil, rejectf("region %q has no active storage node", e.Region)
		}
		next.PrimaryRegion = e.Region
		same = e.Region == w.m.PrimaryRegion
	case *catalogv1.SetKeys:
		next.Keys, next.KeysVersion, same = e.Text, next.Version, bytes.Equal(e.Text, w.m.Keys)
	case *catalogv1.RaiseLevel:
		if lowest := w.m.LowestLevel(); e.Level > lowest {
			return nil, rejectf("cannot raise the feature level to %d: a node supports only level %d", e.Level, lowest)
		}
		next.Level, same = e.Level, e.Level <= w.m.Level
	case *catalogv1.RecordScrub:
		next.Scrub, same = e.Scrub, bytes.Equal(e.Scrub, w.m.Scrub)
	case *catalogv1.RecordBackup:
		if e.Archive {
			same = !next.recordArchive(e)
			break
		}
		if e.Time <= 0 {
			return nil, rejectf("backup time is %d, must be positive", e.Time)
		}
		next.LastBackup, same = e.Time, e.Time == w.m.LastBackup
	default:
		panic(fmt.Sprintf("bug: no evaluation for %T", edit))
	}

	if same {
		return nil, nil
	}
	if err := next.validateHeader(); err != nil {
		return nil, rejectf("%w", err)
	}
	return func() { w.m = next }, nil
}

// nodeChange validates the new or modified node n and returns a change that stores it.
func (w *state) nodeChange(n Node) (change, error) {
	if err := n.validate(w.m.Version); err != nil {
		return nil, rejectf("%w", err)
	}
	if old := w.m.Node(n.ID); old != nil {
		n.Changed = old.Changed
		if n == *old {
			return nil, nil
		}
	}
	return func() {
		n.Changed = w.m.Version
		w.m.Nodes = putNode(w.m.Nodes, n)
	}, nil
}

func (w *state) registerNode(n Node) (change, error) {
	n.State = Active
	n.Changed = w.m.Version
	if err := n.validate(w.m.Version); err != nil {
		return nil, rejectf("%w", err)
	}

	if n.Level < w.m.Level {
		return nil, rejectf("node %s has feature level %d, but the cluster requires level %d: "+
			"upgrade the node", n.ID, n.Level, w.m.Level)
	}

	if err := w.m.CheckRegion(n); err != nil {
		return nil, rejectf("%w", err)
	}

	old := w.m.Node(n.ID)
	if old == nil {
		if len(w.m.Nodes) >= MaxNodes {
			return nil, rejectf("the cluster has reached the limit of %d nodes, including removed ones",
				MaxNodes)
		}
		return w.nodeChange(n)
	}

	switch {
	case old.State == Removed:
		return nil, fmt.Errorf("%w: node ID %s cannot be reused: start the node with an empty data directory "+
			"to join with a new ID", ErrRemoved, n.ID)
	case old.Storage && !n.Storage && w.m.HasReplica(n.ID):
		return nil, rejectf("node %s holds replicas of %d shards and cannot drop the storage role: "+
			"drain it first with `liana cluster drain %s`", n.ID, len(shardsOn(&w.m, n.ID)), n.ID)
	}

	n.State = old.State
	store, err := w.nodeChange(n)
	if err != nil {
		return nil, err
	}
	if store == nil || !w.m.namesPrimaryRegion(n) {
		return store, nil
	}

	return func() {
		store()
		w.m.PrimaryRegion = n.Region
	}, nil
}

func (w *state) setNodeState(id string, to NodeState) (change, error) {
	old := w.m.Node(id)
	switch {
	case old == nil:
		return nil, fmt.Errorf("node %q is %w", id, ErrNotFound)
	case old.State == to:
		return nil, nil
	case old.State == Removed:
		return nil, fmt.Errorf("%w: node %s cannot become %v again", ErrRemoved, id, to)
	case to == Removed && w.m.HasReplica(id):
		return nil, rejectf("node %s still holds replicas of %d shards: drain it with `liana cluster drain %s` "+
			"and wait until it is empty", id, len(shardsOn(&w.m, id)), id)
	}
	n := *old
	n.State = to
	return w.nodeChange(n)
}

func (w *state) deleteGateway(id string) (change, error) {
	switch i, found := findNode(w.m.Nodes, id); {
	case !found || w.m.Nodes[i].State == Removed:
		return nil, nil
	case w.m.Nodes[i].Storage:
		return nil, rejectf("node %s has the storage role and must be removed instead", id)
	default:
		return func() { w.m.Nodes, w.m.DeletionVersion = slices.Delete(w.m.Nodes, i, i+1), w.m.Version }, nil
	}
}

// editShard evaluates an edit on a copy of its shard.
func (w *state) editShard(edit shardEdit) (change, error) {
	old := w.m.Shard(edit.GetShard())
	if old == nil {
		return nil, fmt.Errorf("shard %d is %w", edit.GetShard(), ErrNotFound)
	}

	s := *old
	s.Replicas = slices.Clone(s.Replicas)

	switch e := edit.(type) {
	case *catalogv1.SetReplicas:
		if s.Moving != nil {
			return nil, moveInProgressError(&s)
		}
		s.Replicas = convert(e.Replicas, replicaFromProto)
		return w.shardChange(s)
	case *catalogv1.SetReadReplicas:
		s.ReadReplicas = e.Nodes
		return w.shardChange(s)
	case *catalogv1.SetReplicaID:
		return w.setReplicaID(s, e)
	case *catalogv1.StartMove:
		return w.startMove(s, e)
	case *catalogv1.FinishMove:
		return w.finishMove(s)
	case *catalogv1.CancelMove:
		s.Moving = nil
		return w.shardChange(s)
	case *catalogv1.StartSplit:
		return w.split(s, Split{At: slotFromProto(e.At), New: e.New}, false)
	case *catalogv1.FinishSplit:
		return w.split(s, Split{At: slotFromProto(e.At), New: e.New}, true)
	}
	panic(fmt.Sprintf("bug: no evaluation for %T", edit))
}

// shardChange validates the modified shard s and returns a change that stores it. A voter takes the
// place of a read replica on the same node.
func (w *state) shardChange(s Shard) (change, error) {
	s.ReadReplicas = slices.DeleteFunc(slices.Clone(s.ReadReplicas), s.HasVoter)
	if len(s.ReadReplicas) == 0 {
		s.ReadReplicas = nil // A decoded shard has nil, and the comparison below must not depend on a restart.
	}
	if err := w.m.validatePlacement(&s); err != nil {
		return nil, rejectf("%w", err)
	}
	old := w.m.Shard(s.ID)
	if reflect.DeepEqual(*old, s) {
		return nil, nil
	}
	return func() {
		s.Changed = w.m.Version
		*old = s
	}, nil
}

func moveInProgressError(s *Shard) error {
	return rejectf("%s is moving from %q to %q: finish or cancel that move first",
		ShardName(s.ID), s.Moving.From, s.Moving.To)
}

func (w *state) setReplicaID(s Shard, c *catalogv1.SetReplicaID) (change, error) {
	var id *string
	switch i := s.ReplicaIndex(c.Node); {
	case i >= 0:
		id = &s.Replicas[i].ID
	case s.Moving != nil && s.Moving.To == c.Node:
		s.Moving = new(*s.Moving) // The current map shares the move.
		id = &s.Moving.ID
	default:
		return nil, fmt.Errorf("the replica of %s on node %q is %w", ShardName(s.ID), c.Node, ErrNotFound)
	}

	if *id != "" && *id != c.Id {
		return nil, rejectf("the replica of %s on node %s already has ID %s, not %q",
			ShardName(s.ID), c.Node, *id, c.Id)
	}
	*id = c.Id
	return w.shardChange(s)
}

func (w *state) startMove(s Shard, c *catalogv1.StartMove) (change, error) {
	if s.Moving != nil {
		if s.Moving.From != c.From || s.Moving.To != c.To || s.Moving.Next != c.Next {
			return nil, moveInProgressError(&s)
		}
		return nil, nil // already in progress
	}
	if s.Splitting != nil {
		return nil, rejectf("%s cannot move until shard %d has been split off",
			ShardName(s.ID), s.Splitting.New)
	}
	s.Moving = &Move{From: c.From, To: c.To, Next: c.Next}
	if from := w.m.Node(c.From); from != nil {
		s.Moving.Demote = from.State == Active && w.m.IsStandby(from.ID)
	}

	for _, to := range []string{c.To, c.Next} {
		if n := w.m.Node(to); n != nil && n.State != Active {
			return nil, rejectf("%s cannot move to node %s, which is %v", ShardName(s.ID), to, n.State)
		}
	}
	return w.shardChange(s)
}

func (w *state) finishMove(s Shard) (change, error) {
	v := s.Moving
	switch {
	case v == nil:
		return nil, rejectf("%s has no replica move in progress", ShardName(s.ID))
	case v.To != "" && v.ID == "":
		return nil, rejectf("the replica of %s on node %s has no ID yet, so the move cannot finish",
			ShardName(s.ID), v.To)
	}

	arrived := Replica{Node: v.To, ID: v.ID}
	i := s.ReplicaIndex(v.From)
	switch {
	case v.From == "":
		s.Replicas = append(s.Replicas, arrived)
	case v.To == "":
		s.Replicas = slices.Delete(s.Replicas, i, i+1)
	default:
		s.Replicas[i] = arrived
	}

	if v.Demote {
		s.ReadReplicas = append(slices.Clone(s.ReadReplicas), v.From)
		slices.Sort(s.ReadReplicas)
	}

	s.Moving = nil
	if v.Next != "" {
		s.Moving = &Move{To: v.Next}
	}
	return w.shardChange(s)
}

// split starts or finishes the split v of shard s.
func (w *state) split(s Shard, v Split, finish bool) (change, error) {
	if child := w.m.Shard(v.New); child != nil && child.First == v.At && int(s.Last) == int(v.At)-1 {
		return nil, nil // The split has already finished.
	}

	if s.Splitting != nil && *s.Splitting != v {
		return nil, rejectf("%s is already being split at slot %d into shard %d",
			ShardName(s.ID), s.Splitting.At, s.Splitting.New)
	}
	if err := w.checkSplit(&s, v); err != nil {
		return nil, err
	}

	if !finish {
		s.Splitting = &v
		return w.shardChange(s)
	}

	return func() {
		s.Version, s.Splitting, s.Changed = s.Version+1, nil, w.m.Version
		child := s
		child.ID = v.New
		child.First = v.At
		s.Last = v.At - 1
		child.Replicas = convert(s.Replicas, func(r Replica) Replica { return Replica{Node: r.Node} })
		w.m.Shards = mergeShards(w.m.Shards, []Shard{s, child})
	}, nil
}

func (w *state) checkSplit(s *Shard, v Split) error {
	switch {
	case s.Moving != nil:
		return moveInProgressError(s)
	case s.ID == CatalogShard || v.New == CatalogShard:
		return rejectf("the catalog has no slots and cannot be split")
	case w.m.Shard(v.New) != nil || v.New >= kv.NumSlots:
		return rejectf("shard ID %d is in use or exceeds the maximum of %d", v.New, kv.NumSlots-1)
	case v.At <= s.First || v.At > s.Last:
		return rejectf("shard %d has slots %d to %d and cannot be split at slot %d: both parts need at least one slot",
			s.ID, s.First, s.Last, v.At)
	}
	for _, other := range w.m.Shards {
		if other.Splitting != nil && other.Splitting.New == v.New && other.ID != s.ID {
			return rejectf("the split of shard %d has already reserved shard ID %d", other.ID, v.New)
		}
	}
	return nil
}

// recordArchive saves a report of the backup service. An empty report retires the service.
func (m *Map) recordArchive(e *catalogv1.RecordBackup) (changed bool) {
	end := e.Time
	if end == 0 && e.Problem != "" {
		// A service that cannot read its location must not release the changes that the shards hold for it.
		end = m.ArchiveTime
	}
	changed = m.ArchiveTime != end || m.ArchiveStart != e.ArchiveStart || m.BackupProblem != e.Problem
	m.ArchiveTime = end
	m.ArchiveStart = e.ArchiveStart
	m.BackupProblem = e.Problem
	return changed
}
