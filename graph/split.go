package graph

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/statemachine"
	"github.com/lianadb/liana/kv/wire"
)

// A split and newer claims act at the end of their entry, and a cut follows at once:
// what the entry did before is in the outbox rows then, and nothing is left to be cut
// of counters of slots that go away (RULES D2).

// pendingSplits is what an entry asks for at its end.
type pendingSplits struct {
	claims Owners // nil: none
	split  *split
	// recovered: the shard may have lost splits of its own, which the claims tell.
	recovered bool
}

// splitResult answers a split command. Refused says why nothing is split ("" where it
// is, or was before).
type splitResult struct{ Rejected string }

// applySplit notes that the shard is to be split at the end of the entry.
func (m *Machine) applySplit(body []byte) (splitResult, error) {
	s, err := decodeSplit(body)
	if err != nil {
		return splitResult{}, err
	}
	if child := m.owners.OfShard(s.child); child != nil {
		if child.First == s.at {
			return splitResult{}, nil // before
		}
		return splitResult{fmt.Sprintf("there is a shard %d already, from slot %d on", s.child, child.First)}, nil
	}
	switch {
	case s.child >= MaxShards:
		return splitResult{fmt.Sprintf("shard %d: numbers are below %d", s.child, MaxShards)}, nil
	case m.own == nil || s.at <= m.own.First || s.at > m.own.Last:
		return splitResult{fmt.Sprintf("slot %d does not part the shard's slots: both halves need one", s.at)}, nil
	case m.ends.split != nil:
		return splitResult{"it is being split elsewhere"}, nil
	case m.restore.phase != RestoreNone && !m.restore.left(m.entry.Now):
		return splitResult{fmt.Sprintf("another state is being restored: split it when liana restore has ended, or %.0f minutes after that was killed", restoreKept.Minutes())}, nil
	}
	if m.restore.phase != RestoreNone {
		m.dropRestore()
	}
	m.ends.split = &s
	return splitResult{}, nil
}

// applyClaims notes newer claims to slots.
func (m *Machine) applyClaims(body []byte) error {
	o, err := decodeOwners(body)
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
	return len(command) > 0 && command[0] == cmdSplit
}

// WasSplit implements shard.Splitter.
func (m *Machine) WasSplit() bool { return m.own != nil && m.own.Gen > 0 }

// AfterEntry implements shard.Splitter.
func (m *Machine) AfterEntry() statemachine.Effects { return m.due }

// takeClaims puts newer claims to slots of other shards into force, and moves what is
// owed to their former owners.
func (m *Machine) takeClaims(claims Owners, recovered bool) error {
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
func (m *Machine) heirs(next Owners) map[uint32][]uint32 {
	out := map[uint32][]uint32{}
	for s := range Slot(NumSlots) {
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
func (m *Machine) handOn(from *stream, heirs []uint32, next Owners) error {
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
func (m *Machine) divideStored(from *stream, next Owners) error {
	it, err := m.cfg.Store.NewIter(kv.Span{
		Lower: outboxKey(nil, m.cfg.ID, from.Peer, from.Trimmed+1),
		Upper: binary.BigEndian.AppendUint32(AppendLocalKey(nil, m.cfg.ID, localOutbox), from.Peer+1),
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
func (m *Machine) divide(value []byte, next Owners) ([]row, error) {
	writers := map[uint32]*rowWriter{}
	r := readRow(value)
	for r.next() {
		to := next.OfSlot(SlotOf(r.rec.list.Vertex)).Shard
		if writers[to] == nil {
			writers[to] = &rowWriter{}
		}
		writers[to].add(&r.rec)
	}
	var out []row
	for _, to := range slices.Sorted(maps.Keys(writers)) {
		w := writers[to]
		out = append(out, row{key: outboxKey(nil, m.cfg.ID, to, w.pos), value: w.buf, last: w.pos, to: m.stream(to)})
	}
	return out, r.err()
}

// child is the state of a shard that was split off, to be written with the next cut.
type child struct {
	split
	rows []kv.Row // its own rows but those of its trees
}

// splitOff gives slots to a child. Lists, counters and answers lie by slot and stay
// where they are; the child's own rows are made of the parent's as they are now.
func (m *Machine) splitOff(s split) error {
	m.pos++ // a change of all slots that move (CACHE V2)
	gen := m.own.Gen + 1
	next := m.owners.Merge([]ShardDescriptor{
		{First: m.own.First, Last: s.at - 1, Shard: m.cfg.ID, Gen: gen},
		{First: s.at, Last: m.own.Last, Shard: s.child, Gen: gen},
	})
	if m.family == nil {
		m.family = &Lineage{Root: m.cfg.ID, first: m.own.First, last: m.own.Last}
	}
	m.noteSplit(s)
	m.child = &child{split: s, rows: m.childRows(s.child, next)}
	m.owners, m.own = next, next.OfShard(m.cfg.ID)
	m.ownersNew, m.ownersTold = true, false
	m.due = statemachine.Effects{Write: true, Split: true, Child: s.child}
	return nil
}

// noteSplit tells who follows the change log where the slots go on.
func (m *Machine) noteSplit(s split) {
	w := rowWriter{}
	w.add(&record{pos: m.pos, kind: recSplit, value: int64(s.child)<<16 | int64(s.at)})
	m.logChanges(w.buf, m.pos)
}

// childRows are the rows that a child begins with.
func (m *Machine) childRows(id uint32, o Owners) []kv.Row {
	own := func(family byte) []byte { return AppendLocalKey(nil, id, family) }
	f := *m.family
	f.base = slices.Clone(m.totals)
	log := LogRetention{}
	if m.retained.marks != nil {
		log = LogRetention{bounds: m.retained.bounds, marks: []logMark{{pos: m.pos, Time: m.entry.Now}}}
	}
	rows := []kv.Row{
		{Key: own(localMeta), Value: encodeMeta(m.timeline, m.pos, m.pos, &log)},
		{Key: own(localSchema), Value: m.schema.encode()},
		{Key: own(localOwners), Value: encodeOwners(o)},
		{Key: own(localTotals), Value: m.totals.encode()},
		{Key: own(LocalLineage), Value: f.encode()},
		{Key: own(LocalSplitOrigin), Value: EncodeSplitOrigin(SplitOrigin{Parent: m.cfg.ID, Base: m.pos})},
	}
	if m.recoveries > 0 {
		rows = append(rows, kv.Row{Key: own(localRecoveries), Value: encodeRecoveries(m.recoveries)})
	}
	if log.marks != nil {
		rows = append(rows, kv.Row{Key: own(LocalRetention), Value: log.encode()})
	}
	if m.restore.epoch > 0 {
		r := restore{epoch: m.restore.epoch, ended: m.restore.ended, id: m.restore.ended}
		rows = append(rows, kv.Row{Key: own(localRestore), Value: r.encode()})
	}
	if len(m.backfills) > 0 {
		rows = append(rows, kv.Row{Key: own(localBackfills), Value: m.backfills.encode()})
	}
	for _, s := range m.sortedStreams() {
		if s.Last > 0 {
			out := Stream{Reach: s.Last, Predecessor: predecessor{m.cfg.ID, s.Last}}
			rows = append(rows, kv.Row{Key: streamKey(nil, id, localStreamOut, s.Peer), Value: EncodeOutgoing(m.restore.epoch, &out)})
		}
		if s.HasCursor {
			rows = append(rows, kv.Row{Key: streamKey(nil, id, localStreamIn, s.Peer), Value: EncodeIncoming(m.restore.epoch, s.Cursor)})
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
		if err := b.Delete(AppendLocalKey(nil, m.cfg.ID, LocalLineage)); err != nil {
			return err
		}
	}
	if m.child == nil {
		return nil
	}
	if err := b.Set(AppendLocalKey(nil, m.cfg.ID, LocalLineage), m.family.encode()); err != nil {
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
	own := AppendLocalKey(nil, m.cfg.ID, localTree)
	span := kv.Span{Lower: binary.BigEndian.AppendUint16(bytes.Clone(own), uint16(m.child.at)), Upper: kv.PrefixSpan(own).Upper}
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
		if err := b.Set(append(AppendLocalKey(nil, m.child.child, localTree), head...), nil); err != nil {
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
		m.cfg.Born(child.child)
	}
	return nil
}

// Lineage are the shards that came from one shard of the founding by splits. Their
// totals together are exact: a child begins with those of its parent, which it takes
// for too many, and notes them in base.
//
//	row: version [1] | founder, first slot, last slot (uvarint) | base as a row of totals
type Lineage struct {
	Root        uint32
	first, last Slot
	base        totals
}

const lineageVersion = 1

func (f *Lineage) encode() []byte {
	b := binary.AppendUvarint([]byte{lineageVersion}, uint64(f.Root))
	b = binary.AppendUvarint(b, uint64(f.first))
	b = binary.AppendUvarint(b, uint64(f.last))
	return append(b, f.base.encode()...)
}

func DecodeLineage(b []byte) (*Lineage, error) {
	d := wire.Decoder{Rest: b}
	if v := d.Byte(); v != lineageVersion && d.Err == nil {
		d.Failf("family: version %d", v)
	}
	f := &Lineage{Root: d.Uint32(), first: decodeSlot(&d), last: decodeSlot(&d)}
	if d.Err != nil {
		return nil, d.Err
	}
	var err error
	f.base, err = decodeTotals(d.Rest)
	return f, err
}

// SplitOrigin says of which shard a shard was split off, and up to which position changes of
// its slots are told by the log of that one.
//
//	row: version [1] | parent, base (uvarint)
type SplitOrigin struct {
	Parent uint32
	Base   uint64
}

const splitOriginVersion = 1

func EncodeSplitOrigin(b SplitOrigin) []byte {
	out := binary.AppendUvarint([]byte{splitOriginVersion}, uint64(b.Parent))
	return binary.AppendUvarint(out, b.Base)
}

func DecodeSplitOrigin(row []byte) (*SplitOrigin, error) {
	d := wire.Decoder{Rest: row}
	if v := d.Byte(); v != splitOriginVersion && d.Err == nil {
		d.Failf("birth: version %d", v)
	}
	b := &SplitOrigin{Parent: d.Uint32(), Base: d.Uvarint()}
	return b, d.Finish()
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
func (m *Machine) others() []ShardDescriptor {
	if m.cfg.Others == nil {
		return nil
	}
	return m.cfg.Others(m.cfg.ID)
}

// routes are the owners of slots as the records of this shard follow them. n counts
// their changes.
type routes struct {
	Owners
	Version uint64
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
