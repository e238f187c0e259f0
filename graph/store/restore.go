package store

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/wire"
)

// restore is what a shard notes of the restore that it is in, and of those that it was in.
//
//	row: version [1] phase [1] | id, ended: [8 each] | epoch, parts, position (uvarint)
//	     | length, schema | length, place | with version 2 also touched (uvarint)
type restore struct {
	phase graph.RestorePhase
	id    uint64 // random
	ended uint64 // id of the last one that was ended here
	epoch uint64 // of all streams: how many were
	parts uint64 // taken
	// position is one that none in the rows is beyond; schema is that of the rows.
	position uint64
	schema   []byte
	place    []byte // key of the last row that was moved
	// touched is the log time, µs, at which somebody was last seen to work at it while it
	// waits to be committed, by restoreTouch; 0: it does not wait.
	touched int64

	dirty bool // to be cut
	// clear are to be emptied with the next cut, before it writes.
	clear []kv.Span
	// reload: what is in memory is of the old state.
	reload bool
}

const (
	restoreVersion = 1
	restoreTouched = 2
)

const (
	// restoreTouch is how exactly a shard knows when a restore was worked at.
	restoreTouch = time.Minute
	// restoreKept is how long a restore that nobody works at keeps a shard from being split:
	// who brought its rows may have been killed.
	restoreKept = 10 * time.Minute
)

// touch notes that somebody works at the restore.
func (r *restore) touch(now int64) {
	switch waits := r.phase == graph.RestoreStaging || r.phase == graph.RestoreStaged; {
	case !waits:
		r.touched = 0
	case now-r.touched >= restoreTouch.Microseconds():
		r.touched, r.dirty = now, true
	}
}

// left reports whether nobody works any more at a restore that was not committed.
func (r *restore) left(now int64) bool {
	return !r.shut() && now-r.touched >= restoreKept.Microseconds()
}

// shut reports whether the shard serves nothing.
func (r *restore) shut() bool { return r.phase >= graph.RestoreClosed }

func (r *restore) encode() []byte {
	b := []byte{restoreVersion, byte(r.phase)}
	b = binary.BigEndian.AppendUint64(b, r.id)
	b = binary.BigEndian.AppendUint64(b, r.ended)
	for _, n := range []uint64{r.epoch, r.parts, r.position} {
		b = binary.AppendUvarint(b, n)
	}
	b = wire.AppendBytes(wire.AppendBytes(b, r.schema), r.place)
	{
		b[0] = restoreTouched
		b = binary.AppendUvarint(b, uint64(r.touched))
	}
	return b
}

func decodeRestore(b []byte) (r restore, err error) {
	if len(b) < 18 || b[0] != restoreVersion && b[0] != restoreTouched || graph.RestorePhase(b[1]) > graph.RestoreSwitched {
		return r, kv.Corruptionf("row of a restore: %d bytes of an unknown version or phase", len(b))
	}
	r.phase, r.id, r.ended = graph.RestorePhase(b[1]), binary.BigEndian.Uint64(b[2:]), binary.BigEndian.Uint64(b[10:])
	d := wire.Decoder{Rest: b[18:]}
	r.epoch, r.parts, r.position = d.Uvarint(), d.Uvarint(), d.Uvarint()
	r.schema, r.place = bytes.Clone(d.Bytes()), bytes.Clone(d.Bytes())
	if b[0] == restoreTouched {
		r.touched = int64(d.Uvarint())
	}
	return r, d.Finish()
}

func (m *Machine) loadRestore() error {
	row, err := codec.ReadLocal(m.cfg.Store, m.cfg.ID, codec.LocalRestore)
	if row == nil || err != nil {
		return err
	}
	m.restore, err = decodeRestore(row)
	return err
}

// cutRestore comes first in a cut.
func (m *Machine) cutRestore(b kv.Batch) error {
	for _, span := range m.restore.clear {
		if err := b.DeleteRange(span); err != nil {
			return err
		}
	}
	m.restore.clear = nil
	if !m.restore.dirty {
		return nil
	}
	m.restore.dirty = false
	return b.Set(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalRestore), m.restore.encode())
}

// applyRestore answers with the phase and the parts taken (restoreState).
func (m *Machine) applyRestore(body []byte) (codec.DeliverResult, error) {
	c, err := codec.DecodeRestoreCommand(body)
	if err != nil {
		return codec.DeliverResult{}, err
	}
	refused := ""
	r := &m.restore
	switch same := r.id == c.ID; {
	case c.Op == codec.RestoreOpStatus:
	case c.Op == codec.RestoreOpBegin:
		refused = m.beginRestore(&c)
	case same && r.phase == graph.RestoreNone && c.Op >= codec.RestoreOpOpen: // before
	case !same || r.phase == graph.RestoreNone:
		refused = "the shard does not know this restore (any more)"
	case c.Op == codec.RestoreOpStage:
		refused = m.stage(&c)
	case c.Op == codec.RestoreOpClose && r.phase == graph.RestoreStaged:
		r.phase, r.dirty = graph.RestoreClosed, true
	case c.Op == codec.RestoreOpSwitch && (r.phase == graph.RestoreClosed || r.phase == graph.RestoreSwitching):
		if err := m.switchOn(); err != nil {
			return codec.DeliverResult{}, err
		}
	case c.Op == codec.RestoreOpOpen && r.phase == graph.RestoreSwitched:
		r.phase, r.ended, r.dirty = graph.RestoreNone, r.id, true
	case c.Op == codec.RestoreOpAbort && r.phase <= graph.RestoreStaged, c.Op == codec.RestoreOpReopen && r.phase == graph.RestoreClosed:
		m.dropRestore()
	}
	if r.id == c.ID {
		r.touch(m.entry.Now)
	}
	res := codec.DeliverResult{Cursor: r.parts<<8 | uint64(r.phase), Rejected: refused, Owners: m.owners}
	switch {
	case r.ended == c.ID:
		res.Cursor = uint64(graph.RestoreEnded)
	case r.id != c.ID:
		res.Cursor = uint64(graph.RestoreNone)
	}
	return res, nil
}

// dropRestore gives up a restore whose rows are not in force.
func (m *Machine) dropRestore() {
	m.restore.phase, m.restore.touched, m.restore.dirty = graph.RestoreNone, 0, true
	m.clearStaged()
}

func (m *Machine) beginRestore(c *codec.RestoreCommand) (refused string) {
	r := &m.restore
	switch {
	case r.shut():
		return "another restore is being ended"
	case r.id == c.ID:
		return "" // before
	}
	of, err := graph.DecodeSchema(c.Schema)
	if err != nil {
		return err.Error()
	}
	// It would come after the restore, and have derived counters counted anew on top of those
	// that were restored.
	if err := m.schema.Extends(of); err != nil {
		return "the shard does not have the backup's schema yet: " + err.Error()
	}
	m.clearStaged()
	r.phase, r.id, r.parts, r.touched, r.dirty = graph.RestoreStaging, c.ID, 0, 0, true
	r.position, r.schema, r.place = c.Position, bytes.Clone(c.Schema), nil
	return ""
}

func (m *Machine) stagedPrefix() []byte {
	return codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalStaged)
}

// clearStaged has the staged rows go, also those that the next cut would write.
func (m *Machine) clearStaged() {
	prefix := m.stagedPrefix()
	m.rows = slices.DeleteFunc(m.rows, func(r row) bool { return bytes.HasPrefix(r.key, prefix) })
	m.restore.clear = append(m.restore.clear, kv.PrefixSpan(prefix))
}

// stage takes rows of the new state.
func (m *Machine) stage(c *codec.RestoreCommand) (refused string) {
	r := &m.restore
	switch {
	case c.Part < r.parts:
		return "" // before
	case r.phase != graph.RestoreStaging || c.Part > r.parts:
		return fmt.Sprintf("part %d comes out of its turn: %d were taken", c.Part, r.parts)
	}
	prefix, merger := m.stagedPrefix(), Merger()
	var rows []row
	err := backup.EachRow(c.Rows, func(key, value []byte) error {
		_, _, isList := codec.ParseListKey(key) // others, as counters, may begin with any byte
		if !restorable(key) || !m.own.Owns(graph.Slot(binary.BigEndian.Uint16(key))) || isList && merger.IsOperand(value) {
			return fmt.Errorf("the row with key %x is no row of a backup, or not for this shard", key)
		}
		rows = append(rows, row{key: slices.Concat(prefix, key), value: bytes.Clone(value)})
		return nil
	})
	if err != nil {
		return err.Error()
	}
	m.rows = append(m.rows, rows...)
	r.parts, r.dirty = r.parts+1, true
	if c.Last {
		r.phase = graph.RestoreStaged
	}
	return ""
}

// restorable reports whether a key is one of data that backups hold.
func restorable(key []byte) bool {
	return codec.IsKnownKey(key) && binary.BigEndian.Uint16(key) < graph.NumSlots && codec.InBackup(key) && len(key) <= kv.MaxKeySize-len(codec.AppendLocalKey(nil, 0, 0))
}

// switchBytes bounds the rows that one command moves: replicas apply nothing else meanwhile.
const switchBytes = 4 << 20

// switchOn moves the next rows to where they belong. The first of these steps removes the old
// state, the last one puts the new one into force.
func (m *Machine) switchOn() error {
	r := &m.restore
	if r.phase == graph.RestoreClosed {
		m.leaveOld()
	}
	prefix := m.stagedPrefix()
	it, err := m.cfg.Store.NewIter(kv.PrefixSpan(prefix))
	if err != nil {
		return err
	}
	defer it.Close()
	size := 0
	ok := it.SeekGE(append(slices.Concat(prefix, r.place), 0))
	for ; ok && size < switchBytes; ok = it.Next() {
		value, err := it.Value()
		if err != nil {
			return err
		}
		key := bytes.Clone(it.Key()[len(prefix):])
		if err := m.settleRow(key, bytes.Clone(value)); err != nil {
			return fmt.Errorf("restored row %x: %w", key, err)
		}
		size += len(key) + len(value)
		r.place = key
	}
	if err := it.Error(); err != nil {
		return err
	}
	r.dirty = true
	if !ok {
		m.enterNew()
	}
	return nil
}

// leaveOld removes the state that the shard had, but for who it is.
func (m *Machine) leaveOld() {
	r := &m.restore
	r.phase = graph.RestoreSwitching
	r.clear = append(r.clear, codec.DataSpan(m.own))
	for _, family := range []byte{codec.LocalTree, codec.LocalChange, codec.LocalOutbox, codec.LocalStreamOut, codec.LocalStreamIn, codec.LocalBackfills} {
		r.clear = append(r.clear, kv.PrefixSpan(codec.AppendLocalKey(nil, m.cfg.ID, family)))
	}
	m.streams.Store(&map[uint32]*stream{})
	m.totals, m.trims = codec.Totals{}, nil
	m.setBackfills(nil)
	// No list is newer than the shard, and no position is given twice.
	m.pos = max(m.pos, r.position) + 1
	m.forgetChanges()
	if m.family != nil { // its totals are exact from here on
		f := *m.family
		f.Base = codec.Totals{}
		m.family = &f
		m.rows = append(m.rows, row{key: codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalLineage), value: f.Encode()})
	}
}

// settleRow puts a row in its place, and takes note of what the shard knows of its lists.
func (m *Machine) settleRow(key, value []byte) error {
	l, page, isList := codec.ParseListKey(key)
	if _, is := codec.ParseMarkKey(key); is {
		mk, err := codec.DecodeMark(value)
		if err != nil {
			return err
		}
		if mk.Running() { // jobs are named by positions of the shard that they are in
			m.pos++
			mk.Job, mk.LastRequest = m.pos, 0
			value = mk.Encode()
		}
	}
	m.rows = append(m.rows, row{key: key, value: value})
	if !isList || len(page) > 0 {
		return nil
	}
	list, err := codec.OpenHead(value)
	if err != nil {
		return err
	}
	m.totals.Of(l.Type).Edges[l.Dir] += list.Count()
	if list.IsTree() && l.Dir == graph.In {
		m.rows = append(m.rows, row{key: codec.AppendHeadKey(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalTree), l)})
	}
	return nil
}

// enterNew ends the switch: the new state is on a timeline of its own.
func (m *Machine) enterNew() {
	r := &m.restore
	r.phase, r.reload = graph.RestoreSwitched, true
	r.epoch++
	m.timeline = graph.NextTimeline(m.timeline)
	m.forgetChanges()
	m.clearStaged()
	// What came late for the old streams, as a skip, has left them here in the old epoch.
	m.streams.Store(&map[uint32]*stream{})
	for _, family := range []byte{codec.LocalStreamOut, codec.LocalStreamIn} {
		r.clear = append(r.clear, kv.PrefixSpan(codec.AppendLocalKey(nil, m.cfg.ID, family)))
	}
	if old, err := graph.DecodeSchema(r.schema); err == nil { // it was seen to be one
		m.beginBackfills(old)
	}
	r.schema, r.place = nil, nil
}

// restsWhileShut reports whether a command without an answer does nothing while the shard
// serves nothing. Who has proposed it does so again.
func restsWhileShut(kind byte) bool {
	switch kind {
	case codec.CmdInit, codec.CmdTrim, codec.CmdExpire, codec.CmdSetOwners, codec.CmdBackfill, codec.CmdJobStep, codec.CmdJobEnd:
		return true
	}
	return false
}
