package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/statemachine"
)

// A split and newer claims act at the end of their entry, and a cut follows at once:
// what the entry did before is in the outbox rows then, and nothing is left to be cut
// of counters of slots that go away (RULES D2).

// pendingSplits is what an entry asks for at its end.
type pendingSplits struct {
	claims graph.Owners // nil: none
	split  *codec.Split
	// recovered: the shard may have lost splits of its own, which the claims tell.
	recovered bool
}

// applySplit notes that the shard is to be split at the end of the entry.
func (m *Machine) applySplit(body []byte) (codec.SplitResult, error) {
	s, err := codec.DecodeSplit(body)
	if err != nil {
		return codec.SplitResult{}, err
	}
	if child := m.owners.OfShard(s.Child); child != nil {
		if child.First == s.At {
			return codec.SplitResult{}, nil // before
		}
		return codec.SplitResult{Rejected: fmt.Sprintf("there is a shard %d already, from slot %d on", s.Child, child.First)}, nil
	}
	switch {
	case s.Child >= graph.MaxShards:
		return codec.SplitResult{Rejected: fmt.Sprintf("shard %d: numbers are below %d", s.Child, graph.MaxShards)}, nil
	case m.own == nil || s.At <= m.own.First || s.At > m.own.Last:
		return codec.SplitResult{Rejected: fmt.Sprintf("slot %d does not part the shard's slots: both halves need one", s.At)}, nil
	case m.ends.split != nil:
		return codec.SplitResult{Rejected: "it is being split elsewhere"}, nil
	case m.restore.phase != graph.RestoreNone && !m.restore.left(m.entry.Now):
		return codec.SplitResult{Rejected: fmt.Sprintf("another state is being restored: split it when liana restore has ended, or %.0f minutes after that was killed", restoreKept.Minutes())}, nil
	}
	if m.restore.phase != graph.RestoreNone {
		m.dropRestore()
	}
	m.ends.split = &s
	return codec.SplitResult{}, nil
}

// applyClaims notes newer claims to slots.
func (m *Machine) applyClaims(body []byte) error {
	o, err := codec.DecodeOwners(body)
	if err != nil {
		return err
	}
	if m.ends.claims != nil {
		o = m.ends.claims.Merge(o)
	}
	m.ends.claims = o
	return nil
}

// endSplits does what the entry asked for.
func (m *Machine) endSplits() error {
	ends := m.ends
	m.ends = pendingSplits{}
	m.due = statemachine.Effects{Write: m.sealing != 0 || m.restore.dirty} // what follows a restore reads the store
	if ends.claims != nil {
		if err := m.takeClaims(ends.claims, ends.recovered); err != nil {
			return err
		}
	}
	if ends.split != nil {
		return m.splitOff(*ends.split)
	}
	return nil
}

// IsSplitCommand implements shard.Splitter.
func (m *Machine) IsSplitCommand(command []byte) bool {
	return len(command) > 0 && command[0] == codec.CmdSplit
}

// WasSplit implements shard.Splitter.
func (m *Machine) WasSplit() bool { return m.own != nil && m.own.Gen > 0 }

// AfterEntry implements shard.Splitter.
func (m *Machine) AfterEntry() statemachine.Effects { return m.due }

// takeClaims puts newer claims to slots of other shards into force, and moves what is
// owed to their former owners.
func (m *Machine) takeClaims(claims graph.Owners, recovered bool) error {
	next := m.owners.Merge(claims)
	if len(next) == len(m.owners) && &next[0] == &m.owners[0] {
		return nil
	}
	own := next.OfShard(m.cfg.ID)
	if own == nil || m.own == nil || *own != *m.own && !recovered {
		return nil // only its own log splits a shard
	}
	heirs := m.heirs(next)
	delete(heirs, m.cfg.ID) // what it owes itself is done
	for _, parent := range slices.Sorted(maps.Keys(heirs)) {
		for _, heir := range heirs[parent] {
			if m.stream(heir).Last > 0 {
				return nil // claims that do not belong together: a shard is born with all of its slots
			}
		}
	}
	for _, parent := range slices.Sorted(maps.Keys(heirs)) {
		if err := m.handOn(m.stream(parent), heirs[parent], next); err != nil {
			return fmt.Errorf("outbox to %d: %w", parent, err)
		}
	}
	if m.ceded = *own != *m.own; m.ceded {
		// Data of these slots stays in the store: it is nobody's. The totals are those of before
		// the split, and fit to no other shard's: a check finds them and mends them.
		m.family = nil
	}
	m.owners, m.own, m.ownersNew, m.ownersTold = next, own, true, false
	if recovered {
		m.leap()
	}
	m.due.Write = true
	return nil
}

// heirs are the shards, ascending, that have slots in next which others have now.
func (m *Machine) heirs(next graph.Owners) map[uint32][]uint32 {
	out := map[uint32][]uint32{}
	for s := range graph.Slot(graph.NumSlots) {
		old, now := m.owners.OfSlot(s).Shard, next.OfSlot(s).Shard
		if old != now && !slices.Contains(out[old], now) {
			out[old] = append(out[old], now)
			slices.Sort(out[old])
		}
	}
	return out
}

// handOn moves what the outbox holds for slots of a parent's heirs to their streams.
// Each heir has the cursor that its parent had when it was born, and what its parent
// acknowledged later is not the heir's; so the heir's stream is complete from its
// beginning to reach, under the same numbers.
func (m *Machine) handOn(from *stream, heirs []uint32, next graph.Owners) error {
	if from.Last == 0 {
		return nil
	}
	from.Reach, from.outDirty, from.renewed = from.Last, true, true
	for _, id := range heirs {
		s := m.stream(id)
		s.Last, s.Reach, s.Predecessor = from.Last, from.Last, from.Predecessor
		s.outDirty, s.renewed = true, true
	}
	if err := m.divideStored(from, next); err != nil {
		return err
	}
	var rows []row
	for _, r := range m.rows {
		if r.to != from {
			rows = append(rows, r)
			continue
		}
		parts, err := m.divide(r.value, next)
		if err != nil {
			return err
		}
		rows = append(rows, parts...)
	}
	m.rows = rows
	return nil
}

// divideStored divides the rows of a stream that are in the store.
func (m *Machine) divideStored(from *stream, next graph.Owners) error {
	it, err := m.cfg.Store.NewIter(kv.Span{
		Lower: codec.OutboxKey(nil, m.cfg.ID, from.Peer, from.Trimmed+1),
		Upper: binary.BigEndian.AppendUint32(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalOutbox), from.Peer+1),
	})
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		var value []byte
		var parts []row
		if value, err = it.Value(); err == nil {
			parts, err = m.divide(value, next)
		}
		if err != nil || len(parts) == 1 && parts[0].to == from {
			continue
		}
		m.rewrites = append(m.rewrites, row{key: bytes.Clone(it.Key())})
		m.rewrites = append(m.rewrites, parts...)
	}
	return errors.Join(err, it.Error(), it.Close())
}

// divide returns the rows that a row of the outbox becomes: one for each shard that
// owns slots of its records.
func (m *Machine) divide(value []byte, next graph.Owners) ([]row, error) {
	writers := map[uint32]*codec.RowWriter{}
	r := codec.ReadRow(value)
	for r.Next() {
		to := next.OfSlot(graph.SlotOf(r.Rec.List.Vertex)).Shard
		if writers[to] == nil {
			writers[to] = &codec.RowWriter{}
		}
		writers[to].Add(&r.Rec)
	}
	var out []row
	for _, to := range slices.Sorted(maps.Keys(writers)) {
		w := writers[to]
		out = append(out, row{key: codec.OutboxKey(nil, m.cfg.ID, to, w.Pos), value: w.Buf, last: w.Pos, to: m.stream(to)})
	}
	return out, r.Err()
}

// child is the state of a shard that was split off, to be written with the next cut.
type child struct {
	codec.Split
	rows []kv.Row // its own rows but those of its trees
}

// splitOff gives slots to a child. Lists, counters and answers lie by slot and stay
// where they are; the child's own rows are made of the parent's as they are now.
func (m *Machine) splitOff(s codec.Split) error {
	m.pos++ // a change of all slots that move (CACHE V2)
	gen := m.own.Gen + 1
	next := m.owners.Merge([]graph.ShardDescriptor{
		{First: m.own.First, Last: s.At - 1, Shard: m.cfg.ID, Gen: gen},
		{First: s.At, Last: m.own.Last, Shard: s.Child, Gen: gen},
	})
	if m.family == nil {
		m.family = &codec.Lineage{Root: m.cfg.ID, First: m.own.First, Last: m.own.Last}
	}
	m.noteSplit(s)
	m.child = &child{Split: s, rows: m.childRows(s.Child, next)}
	m.owners, m.own = next, next.OfShard(m.cfg.ID)
	m.ownersNew, m.ownersTold = true, false
	m.due = statemachine.Effects{Write: true, Split: true, Child: s.Child}
	return nil
}

// noteSplit tells who follows the change log where the slots go on.
func (m *Machine) noteSplit(s codec.Split) {
	w := codec.RowWriter{}
	w.Add(&codec.Record{Pos: m.pos, Kind: codec.RecSplit, Value: int64(s.Child)<<16 | int64(s.At)})
	m.logChanges(w.Buf, m.pos)
}

// childRows are the rows that a child begins with.
func (m *Machine) childRows(id uint32, o graph.Owners) []kv.Row {
	own := func(family byte) []byte { return codec.AppendLocalKey(nil, id, family) }
	f := *m.family
	f.Base = slices.Clone(m.totals)
	log := codec.LogRetention{}
	if m.retained.Marks != nil {
		log = codec.LogRetention{Bounds: m.retained.Bounds, Marks: []codec.LogMark{{Pos: m.pos, Time: m.entry.Now}}}
	}
	rows := []kv.Row{
		{Key: own(codec.LocalMeta), Value: encodeMeta(m.timeline, m.pos, m.pos, &log)},
		{Key: own(codec.LocalSchema), Value: m.schema.Encode()},
		{Key: own(codec.LocalOwners), Value: codec.EncodeOwners(o)},
		{Key: own(codec.LocalTotals), Value: m.totals.Encode()},
		{Key: own(codec.LocalLineage), Value: f.Encode()},
		{Key: own(codec.LocalSplitOrigin), Value: codec.EncodeSplitOrigin(graph.SplitOrigin{Parent: m.cfg.ID, Base: m.pos})},
	}
	if m.recoveries > 0 {
		rows = append(rows, kv.Row{Key: own(codec.LocalRecoveries), Value: encodeRecoveries(m.recoveries)})
	}
	if log.Marks != nil {
		rows = append(rows, kv.Row{Key: own(codec.LocalRetention), Value: log.Encode()})
	}
	if m.restore.epoch > 0 {
		r := restore{epoch: m.restore.epoch, ended: m.restore.ended, id: m.restore.ended}
		rows = append(rows, kv.Row{Key: own(codec.LocalRestore), Value: r.encode()})
	}
	if len(m.backfills) > 0 {
		rows = append(rows, kv.Row{Key: own(codec.LocalBackfills), Value: m.backfills.Encode()})
	}
	for _, s := range m.sortedStreams() {
		if s.Last > 0 {
			out := codec.Stream{Reach: s.Last, Predecessor: codec.Predecessor{Shard: m.cfg.ID, Base: s.Last}}
			rows = append(rows, kv.Row{Key: codec.StreamKey(nil, id, codec.LocalStreamOut, s.Peer), Value: out.EncodeOutgoing()})
		}
		if s.HasCursor {
			rows = append(rows, kv.Row{Key: codec.StreamKey(nil, id, codec.LocalStreamIn, s.Peer), Value: (&codec.Stream{Cursor: s.Cursor}).EncodeIncoming()})
		}
	}
	return rows
}

// cutSplits writes what a split and newer claims left to be written, behind all else.
func (m *Machine) cutSplits(b kv.Batch) error {
	for _, r := range m.rewrites {
		var err error
		if r.value == nil {
			err = b.Delete(r.key)
		} else {
			err = b.Set(r.key, r.value)
		}
		if err != nil {
			return err
		}
	}
	if m.ceded {
		if err := b.Delete(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalLineage)); err != nil {
			return err
		}
	}
	if m.child == nil {
		return nil
	}
	if err := b.Set(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalLineage), m.family.Encode()); err != nil {
		return err
	}
	for _, r := range m.child.rows {
		if err := b.Set(r.Key, r.Value); err != nil {
			return err
		}
	}
	return m.moveTrees(b)
}

// moveTrees gives the child the rows of its lists in tree form: those stored, as the
// cut changes them.
func (m *Machine) moveTrees(b kv.Batch) error {
	own := codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalTree)
	span := kv.Span{Lower: binary.BigEndian.AppendUint16(bytes.Clone(own), uint16(m.child.At)), Upper: kv.PrefixSpan(own).Upper}
	trees := map[string]bool{}
	it, err := m.cfg.Store.NewIter(span)
	if err != nil {
		return err
	}
	for ok := it.First(); ok; ok = it.Next() {
		trees[string(it.Key()[len(own):])] = true
	}
	if err := errors.Join(it.Error(), it.Close()); err != nil {
		return err
	}
	for head, tree := range m.treesNoted {
		if bytes.Compare(append(bytes.Clone(own), head...), span.Lower) >= 0 {
			trees[head] = tree
		}
	}
	if err := b.DeleteRange(span); err != nil {
		return err
	}
	for _, head := range slices.Sorted(maps.Keys(trees)) {
		if !trees[head] {
			continue
		}
		if err := b.Set(append(codec.AppendLocalKey(nil, m.child.Child, codec.LocalTree), head...), nil); err != nil {
			return err
		}
	}
	return nil
}

// publishSplits goes on after a cut with what a split changed in memory.
func (m *Machine) publishSplits() error {
	m.rewrites = nil
	clear(m.treesNoted)
	if m.child == nil && !m.ceded {
		return nil
	}
	child := m.child
	m.child, m.ceded = nil, false
	m.marks.drop(m.own)
	var err error
	if m.counters, err = counter.Open(m.counterConfig(m.own), m.cfg.Store); err != nil {
		return fmt.Errorf("counters: %w", err)
	}
	if child != nil && m.cfg.Born != nil {
		m.cfg.Born(child.Child)
	}
	return nil
}

// PartsToReplace implements shard.Splitter: the slots that the state here owns and those of
// the one that comes, without those of other replicas on this node. Where another one
// has slots that come, the state is of before a split that this node has seen the child
// of: it is refused, and a newer one comes (RULES F2).
func (m *Machine) PartsToReplace(in kv.SpanSet) (kv.SpanSet, error) {
	first, end, ok := slotsOf(in.Data)
	if !ok {
		return in, nil // it owns nothing
	}
	lo, hi := first, end
	if m.own != nil {
		lo, hi = min(lo, int(m.own.First)), max(hi, int(m.own.Last)+1)
	}
	for _, c := range m.others() {
		switch {
		case int(c.First) < end && int(c.Last) >= first:
			return in, fmt.Errorf("shard %d: slots %d to %d are to come, and shard %d has slots %d to %d here", m.cfg.ID, first, end-1, c.Shard, c.First, c.Last)
		case int(c.First) >= end:
			hi = min(hi, int(c.First))
		default:
			lo = max(lo, int(c.Last)+1)
		}
	}
	in.Data = kv.Span{Lower: binary.BigEndian.AppendUint16(nil, uint16(lo)), Upper: binary.BigEndian.AppendUint16(nil, uint16(hi))}
	return in, nil
}

// slotsOf returns the slots, end not included, of a data span.
func slotsOf(s kv.Span) (first, end int, ok bool) {
	if len(s.Lower) != 2 || len(s.Upper) != 2 {
		return 0, 0, false
	}
	return int(binary.BigEndian.Uint16(s.Lower)), int(binary.BigEndian.Uint16(s.Upper)), true
}

// others are the claims of the other replicas on this node.
func (m *Machine) others() []graph.ShardDescriptor {
	if m.cfg.Others == nil {
		return nil
	}
	return m.cfg.Others(m.cfg.ID)
}

// renewStreams tells the senders which of their rows are not where they were. Writes
// that wait find the new routes first.
func (m *Machine) renewStreams() {
	for _, s := range m.sortedStreams() {
		if s.renewed && m.outbox != nil {
			m.outbox.Reroute(&s.Stream, m.views.Routes().Version)
		}
		s.renewed = false
	}
}
