package state

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// A split or a change of slot ownership takes effect at the end of its Raft entry, and the batch is
// written immediately. A shard therefore never holds unwritten changes for slots that it no longer
// owns. Edge lists, counters and vertex states are keyed by slot, so they do not need to be moved.

// childShard is the initial state of the new shard created by a split in the current batch.
type childShard struct {
	rows       shardRows
	components []interface{ write(kv.Batch) error }
}

// IsSplitCommand implements kv.Splitter.
func (m *Machine) IsSplitCommand(cmd []byte) bool { return len(cmd) > 0 && cmd[0] == codec.CmdSplit }

// ForbidsReplay implements kv.Splitter. It also holds once the shard has needed a repair. Its replicas may have skipped
// changes to a list that was damaged on all of them, and a replica that replayed the log would apply those.
func (m *Machine) ForbidsReplay() bool { return m.wasSplit() || m.meta.recoveries.Incident > 0 }

func (m *Machine) wasSplit() bool { return m.meta.own != nil && m.meta.own.Version > 0 }

// applySplit validates a split and schedules it for the end of the entry.
func (m *Machine) applySplit(s codec.Split) (res codec.SplitResult) {
	switch own, child := m.meta.own, m.meta.owners.OfShard(s.Child); {
	case child != nil && child.First == s.At: // The split has already happened.
	case child != nil:
		res.Rejected = fmt.Sprintf("shard %d already exists and starts at slot %d", s.Child, child.First)
	case s.Child >= graph.MaxShards:
		res.Rejected = fmt.Sprintf("shard ID %d must be less than %d", s.Child, graph.MaxShards)
	case own == nil || s.At <= own.First || s.At > own.Last:
		res.Rejected = fmt.Sprintf("a split at slot %d would leave one of the two shards without slots", s.At)
	case m.entry.split != nil:
		res.Rejected = "another split of the shard is in progress"
	case m.meta.bulk.InProgress():
		res.Rejected = graph.ErrLoading.Error()
	case m.meta.closed():
		res.Rejected = "a backup is being restored; retry when `liana restore` has finished"
	default:
		m.entry.split = &s
	}

	return res
}

func (m *Machine) split(s codec.Split) {
	rows := shardRows{store: m.cfg.Store, shard: s.Child}
	log := m.log.split(rows, s.At, m.meta.clock.Now)
	// Computing each shard's exact edge counts would require reading every list. Instead, both shards
	// keep the counts from before the split as upper bounds.
	totals := slices.Clone(m.lists.totals)
	child := &childShard{rows: rows}
	child.components = append(child.components,
		log, m.meta.split(rows, s.At, log.pos, totals), &listSet{
			rows:      rows,
			totals:    totals,
			unwritten: new(view.Unwritten),
		},
		m.streams.split(rows), m.derived.split(rows), m.purge.split(rows))
	m.batch.child = child
	m.batch.lostSlots = true
	m.entry.effects = kv.Effects{Write: true, Split: true, Child: s.Child}
}

func (m *Machine) writeChild(b kv.Batch) error {
	child := m.batch.child
	if child == nil {
		return nil
	}
	for _, c := range child.components {
		if err := c.write(b); err != nil {
			return err
		}
	}
	return m.counters.requests.CopyWriters(b, child.rows.key(codec.LocalWriters))
}

// finishSplit drops the in-memory state of the slots that the shard no longer owns. It runs after
// the batch is committed.
func (m *Machine) finishSplit() error {
	if !m.batch.lostSlots {
		return nil
	}
	m.lists.filter.SetSlots(m.meta.own)
	m.marks.retain(m.meta.own)
	if err := m.counters.open(); err != nil {
		return err
	}
	if err := m.derived.fanOuts.load(m.cfg.Store, m.meta.own); err != nil {
		return err
	}
	if m.batch.child != nil && m.cfg.OnSplit != nil {
		m.cfg.OnSplit(m.batch.child.rows.shard)
	}
	return nil
}

// applySetOwners queues an update of slot ownership, which takes effect at the end of the log entry.
func (m *Machine) applySetOwners(body []byte) error {
	owners, err := codec.DecodeOwners(body)
	if err != nil {
		return err
	}
	if m.entry.owners != nil {
		owners = m.entry.owners.Merge(owners)
	}
	m.entry.owners = owners
	return nil
}

// adoptOwners updates the slot-to-shard table after other shards have split. It redirects
// undelivered records for the moved slots to their new owners.
func (m *Machine) adoptOwners(owners graph.Owners) error {
	if !m.meta.owners.OlderThan(owners) {
		return nil
	}

	next := m.meta.owners.Merge(owners)
	own := next.OfShard(m.cfg.ID)
	if own == nil || m.meta.own == nil {
		return nil
	}

	// Ignore an update that changes this shard's own slots, because only a split entry in its Raft log may do
	// that. Allow it during recovery from quorum loss, because the split entry may have been lost.
	if *own != *m.meta.own && !m.entry.recovered {
		return nil
	}

	children := childrenByParent(m.meta.owners, next)
	delete(children, m.cfg.ID)
	parents := slices.Sorted(maps.Keys(children))
	for _, parent := range parents {
		// A split always moves slots to a newly created shard, so no records can have been queued for
		// the new owner yet. If any have, ignore the update as inconsistent.
		if slices.ContainsFunc(children[parent], func(id uint32) bool { return m.streams.get(id).Last > 0 }) {
			return nil
		}
	}

	for _, parent := range parents {
		if err := m.streams.reroute(parent, children[parent], next); err != nil {
			return fmt.Errorf("outbox to shard %d: %w", parent, err)
		}
	}

	if *own != *m.meta.own {
		// Consistency checks normally verify edge counts jointly for all shards split from the same
		// ancestor. The recovery lost a split, so the combined counts are wrong. Clear the split
		// history so that this shard's counts are verified and repaired separately.
		m.meta.setLineage(nil)
		m.meta.requireRepair(codec.RepairByCheck, m.log.pos)
		m.batch.lostSlots = true
	}

	m.meta.setOwners(next)
	if m.entry.recovered {
		m.extendAllStreams()
	}
	m.entry.effects.Write = true
	return nil
}

// childrenByParent maps each shard that has lost slots to the shards that own them now.
func childrenByParent(before, after graph.Owners) map[uint32][]uint32 {
	children := map[uint32][]uint32{}
	for s := range graph.Slot(graph.NumSlots) {
		parent := before.OfSlot(s).Shard
		child := after.OfSlot(s).Shard
		if parent != child && !slices.Contains(children[parent], child) {
			children[parent] = append(children[parent], child)
		}
	}
	return children
}

// PartsToReplace implements kv.Splitter. Installing a Raft snapshot replaces the data in
// both the snapshot's slots and the replica's current slots, but never in slots of another shard on
// this node. A snapshot that includes such slots was taken before a split. It is rejected, and the
// leader sends a newer one.
func (m *Machine) PartsToReplace(in kv.SpanSet) (kv.SpanSet, error) {
	if len(in.Data.Lower) != 2 || len(in.Data.Upper) != 2 {
		return in, nil // The snapshot has no slots.
	}

	first := graph.Slot(binary.BigEndian.Uint16(in.Data.Lower))
	end := graph.Slot(binary.BigEndian.Uint16(in.Data.Upper))
	lo, hi := first, end
	if own := m.meta.own; own != nil {
		lo, hi = min(lo, own.First), max(hi, own.Last+1)
	}

	for _, other := range m.otherReplicas() {
		switch {
		case other.First >= end:
			hi = min(hi, other.First)
		case other.Last < first:
			lo = max(lo, other.Last+1)
		default:
			return in,
				fmt.Errorf("shard %d: the snapshot of slots %d to %d overlaps slots %d to %d of shard %d on this node",
					m.cfg.ID, first, end-1, other.First, other.Last, other.Shard)
		}
	}

	in.Data = codec.DataSpan(&graph.ShardDescriptor{First: lo, Last: hi - 1})
	return in, nil
}

func (m *Machine) otherReplicas() []graph.ShardDescriptor {
	if m.cfg.OtherReplicas == nil {
		return nil
	}
	return m.cfg.OtherReplicas(m.cfg.ID)
}
