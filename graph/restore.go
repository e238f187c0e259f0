package graph

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/wire"
)

// A restore puts another state in the place of what the shards of a cluster have: all of them
// get it, or none. Each step is a command of a shard's log, so it is on all replicas, and
// nothing is lost with the node that made it.
//
//	staging    rows of the new state come, and lie beside the present one, which serves
//	staged     all of them are here
//	closed     the shard serves nothing; the present state is as it was
//	switching  the rows move to where they belong, some with each command
//	switched   the new state is in place
//	(none)     it serves
//
// A shard that closes votes for the restore, one that drops it votes against, and neither
// takes that back. No shard switches before all have closed, and none serves before all have
// switched (restore_drive.go). So while any shard still has the old state nobody reads a new
// one, and a restore that was broken off ends as all shards together say: there is no other
// record of it.
//
// Streams between shards begin anew, in another epoch: what was on its way when the shards
// closed is refused wherever it comes late. The new state is on a new timeline: tokens and
// cached entries of the old one are refused (CACHE V3). Each timeline follows from the one
// before, so that of two a node knows which came later.

// RestorePhase says how far a restore is in a shard.
type RestorePhase byte

// The phases, in their order.
const (
	RestoreNone RestorePhase = iota
	RestoreStaging
	RestoreStaged
	RestoreClosed
	RestoreSwitching
	RestoreSwitched
	// RestoreEnded is what a shard answers to whom asks for a restore that it serves.
	RestoreEnded
)

func (p RestorePhase) String() string {
	return [...]string{"none", "staging", "staged", "closed", "switching", "switched", "restored"}[min(p, RestoreEnded)]
}

// restore is what a shard notes of the restore that it is in, and of those that it was in.
//
//	row: version [1] phase [1] | id, ended: [8 each] | epoch, parts, position (uvarint)
//	     | length, schema | length, place | with version 2 also touched (uvarint)
type restore struct {
	phase RestorePhase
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
	switch waits := r.phase == RestoreStaging || r.phase == RestoreStaged; {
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
func (r *restore) shut() bool { return r.phase >= RestoreClosed }

func (r *restore) encode() []byte {
	b := []byte{restoreVersion, byte(r.phase)}
	b = binary.BigEndian.AppendUint64(b, r.id)
	b = binary.BigEndian.AppendUint64(b, r.ended)
	for _, n := range []uint64{r.epoch, r.parts, r.position} {
		b = binary.AppendUvarint(b, n)
	}
	b = wire.AppendBytes(wire.AppendBytes(b, r.schema), r.place)
	if r.touched > 0 {
		b[0] = restoreTouched
		b = binary.AppendUvarint(b, uint64(r.touched))
	}
	return b
}

func decodeRestore(b []byte) (r restore, err error) {
	if len(b) < 18 || b[0] != restoreVersion && b[0] != restoreTouched || RestorePhase(b[1]) > RestoreSwitched {
		return r, kv.Corruptionf("row of a restore: %d bytes of an unknown version or phase", len(b))
	}
	r.phase, r.id, r.ended = RestorePhase(b[1]), binary.BigEndian.Uint64(b[2:]), binary.BigEndian.Uint64(b[10:])
	d := wire.Decoder{Rest: b[18:]}
	r.epoch, r.parts, r.position = d.Uvarint(), d.Uvarint(), d.Uvarint()
	r.schema, r.place = bytes.Clone(d.Bytes()), bytes.Clone(d.Bytes())
	if b[0] == restoreTouched {
		r.touched = int64(d.Uvarint())
	}
	return r, d.Finish()
}

func (m *Machine) loadRestore() error {
	row, err := readLocal(m.cfg.Store, m.cfg.ID, localRestore)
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
	return b.Set(AppendLocalKey(nil, m.cfg.ID, localRestore), m.restore.encode())
}

// restoreOp is a step of a restore in one shard.
type restoreOp byte

const (
	RestoreOpStatus restoreOp = iota
	RestoreOpBegin            // position (uvarint) | length, schema
	RestoreOpStage            // part (uvarint) last [1] | rows, as in a block of a backup
	RestoreOpClose            //
	RestoreOpSwitch           // moves the next rows
	RestoreOpOpen             //
	RestoreOpAbort            // before it is closed
	RestoreOpReopen           // after that, where another shard has dropped it
)

// restoreCommand is a step of restore id. Made again, it changes nothing.
//
//	kind [1] operation [1] | id [8] | …
type restoreCommand struct {
	op       restoreOp
	id       uint64
	position uint64
	schema   []byte
	part     uint64
	last     bool
	rows     []byte
}

func (c *restoreCommand) encode() []byte {
	b := append(make([]byte, 0, 32+len(c.schema)+len(c.rows)), cmdRestore, byte(c.op))
	b = binary.BigEndian.AppendUint64(b, c.id)
	switch c.op {
	case RestoreOpBegin:
		b = wire.AppendBytes(binary.AppendUvarint(b, c.position), c.schema)
	case RestoreOpStage:
		b = append(append(binary.AppendUvarint(b, c.part), BoolByte(c.last)), c.rows...)
	}
	return b
}

func decodeRestoreCommand(b []byte) (c restoreCommand, err error) {
	if len(b) < 9 || restoreOp(b[0]) > RestoreOpReopen {
		return c, kv.Corruptionf("restore: %d bytes, or an unknown operation", len(b))
	}
	c.op, c.id = restoreOp(b[0]), binary.BigEndian.Uint64(b[1:])
	d := wire.Decoder{Rest: b[9:]}
	switch c.op {
	case RestoreOpBegin:
		c.position, c.schema = d.Uvarint(), d.Bytes()
	case RestoreOpStage:
		c.part, c.last = d.Uvarint(), d.Byte() != 0
		c.rows, d.Rest = d.Rest, nil
	}
	return c, d.Finish()
}

// applyRestore answers with the phase and the parts taken (restoreState).
func (m *Machine) applyRestore(body []byte) (deliverResult, error) {
	c, err := decodeRestoreCommand(body)
	if err != nil {
		return deliverResult{}, err
	}
	refused := ""
	r := &m.restore
	switch same := r.id == c.id; {
	case c.op == RestoreOpStatus:
	case c.op == RestoreOpBegin:
		refused = m.beginRestore(&c)
	case same && r.phase == RestoreNone && c.op >= RestoreOpOpen: // before
	case !same || r.phase == RestoreNone:
		refused = "the shard does not know this restore (any more)"
	case c.op == RestoreOpStage:
		refused = m.stage(&c)
	case c.op == RestoreOpClose && r.phase == RestoreStaged:
		r.phase, r.dirty = RestoreClosed, true
	case c.op == RestoreOpSwitch && (r.phase == RestoreClosed || r.phase == RestoreSwitching):
		if err := m.switchOn(); err != nil {
			return deliverResult{}, err
		}
	case c.op == RestoreOpOpen && r.phase == RestoreSwitched:
		r.phase, r.ended, r.dirty = RestoreNone, r.id, true
	case c.op == RestoreOpAbort && r.phase <= RestoreStaged, c.op == RestoreOpReopen && r.phase == RestoreClosed:
		m.dropRestore()
	}
	if r.id == c.id {
		r.touch(m.entry.Now)
	}
	res := deliverResult{Cursor: r.parts<<8 | uint64(r.phase), Rejected: refused, owners: m.owners}
	switch {
	case r.ended == c.id:
		res.Cursor = uint64(RestoreEnded)
	case r.id != c.id:
		res.Cursor = uint64(RestoreNone)
	}
	return res, nil
}

// dropRestore gives up a restore whose rows are not in force.
func (m *Machine) dropRestore() {
	m.restore.phase, m.restore.touched, m.restore.dirty = RestoreNone, 0, true
	m.clearStaged()
}

func (m *Machine) beginRestore(c *restoreCommand) (refused string) {
	r := &m.restore
	switch {
	case r.shut():
		return "another restore is being ended"
	case r.id == c.id:
		return "" // before
	}
	of, err := DecodeSchema(c.schema)
	if err != nil {
		return err.Error()
	}
	// It would come after the restore, and have derived counters counted anew on top of those
	// that were restored.
	if err := m.schema.Extends(of); err != nil {
		return "the shard does not have the backup's schema yet: " + err.Error()
	}
	m.clearStaged()
	r.phase, r.id, r.parts, r.touched, r.dirty = RestoreStaging, c.id, 0, 0, true
	r.position, r.schema, r.place = c.position, bytes.Clone(c.schema), nil
	return ""
}

func (m *Machine) stagedPrefix() []byte { return AppendLocalKey(nil, m.cfg.ID, localStaged) }

// clearStaged has the staged rows go, also those that the next cut would write.
func (m *Machine) clearStaged() {
	prefix := m.stagedPrefix()
	m.rows = slices.DeleteFunc(m.rows, func(r row) bool { return bytes.HasPrefix(r.key, prefix) })
	m.restore.clear = append(m.restore.clear, kv.PrefixSpan(prefix))
}

// stage takes rows of the new state.
func (m *Machine) stage(c *restoreCommand) (refused string) {
	r := &m.restore
	switch {
	case c.part < r.parts:
		return "" // before
	case r.phase != RestoreStaging || c.part > r.parts:
		return fmt.Sprintf("part %d comes out of its turn: %d were taken", c.part, r.parts)
	}
	prefix, merger := m.stagedPrefix(), Merger()
	var rows []row
	err := backup.EachRow(c.rows, func(key, value []byte) error {
		_, _, isList := parseListKey(key) // others, as counters, may begin with any byte
		if !restorable(key) || !m.own.owns(Slot(binary.BigEndian.Uint16(key))) || isList && merger.IsOperand(value) {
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
	if c.last {
		r.phase = RestoreStaged
	}
	return ""
}

// ValidateRestoreRows returns why a shard would stop at rows, on every node, when they move.
func ValidateRestoreRows(rows []byte) error {
	return backup.EachRow(rows, func(key, value []byte) (err error) {
		if _, is := parseMarkKey(key); is {
			_, err = decodeMark(value)
		} else if _, page, is := parseListKey(key); is && len(page) == 0 {
			_, err = OpenHead(value)
		}
		return err
	})
}

// restorable reports whether a key is one of data that backups hold.
func restorable(key []byte) bool {
	return IsKnownKey(key) && binary.BigEndian.Uint16(key) < NumSlots && InBackup(key) && len(key) <= kv.MaxKeySize-len(AppendLocalKey(nil, 0, 0))
}

// switchBytes bounds the rows that one command moves: replicas apply nothing else meanwhile.
const switchBytes = 4 << 20

// switchOn moves the next rows to where they belong. The first of these steps removes the old
// state, the last one puts the new one into force.
func (m *Machine) switchOn() error {
	r := &m.restore
	if r.phase == RestoreClosed {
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
	r.phase = RestoreSwitching
	r.clear = append(r.clear, dataSpan(m.own))
	for _, family := range []byte{localTree, localChange, localOutbox, localStreamOut, localStreamIn, localBackfills} {
		r.clear = append(r.clear, kv.PrefixSpan(AppendLocalKey(nil, m.cfg.ID, family)))
	}
	m.streams.Store(&map[uint32]*stream{})
	m.totals, m.trims = totals{}, nil
	m.setBackfills(nil)
	// No list is newer than the shard, and no position is given twice.
	m.pos = max(m.pos, r.position) + 1
	m.forgetChanges()
	if m.family != nil { // its totals are exact from here on
		f := *m.family
		f.base = totals{}
		m.family = &f
		m.rows = append(m.rows, row{key: AppendLocalKey(nil, m.cfg.ID, LocalLineage), value: f.encode()})
	}
}

// settleRow puts a row in its place, and takes note of what the shard knows of its lists.
func (m *Machine) settleRow(key, value []byte) error {
	l, page, isList := parseListKey(key)
	if _, is := parseMarkKey(key); is {
		mk, err := decodeMark(value)
		if err != nil {
			return err
		}
		if mk.running() { // jobs are named by positions of the shard that they are in
			m.pos++
			mk.job, mk.LastRequest = m.pos, 0
			value = mk.encode()
		}
	}
	m.rows = append(m.rows, row{key: key, value: value})
	if !isList || len(page) > 0 {
		return nil
	}
	list, err := OpenHead(value)
	if err != nil {
		return err
	}
	m.totals.of(l.Type).Edges[l.Dir] += list.Count()
	if list.IsTree() && l.Dir == In {
		m.rows = append(m.rows, row{key: appendHeadKey(AppendLocalKey(nil, m.cfg.ID, localTree), l)})
	}
	return nil
}

// OpenHead opens a list of which only the head is at hand.
func OpenHead(value []byte) (*edgelist.List, error) {
	head, err := edgelist.DecodePage(value)
	if err != nil {
		return nil, err
	}
	return edgelist.Open(headAlone{head})
}

// headAlone is the source of such a list.
type headAlone struct{ head *edgelist.Page }

// Page implements edgelist.Source.
func (h headAlone) Page(id edgelist.PageID) (*edgelist.Page, error) {
	if id == (edgelist.PageID{}) {
		return h.head, nil
	}
	return nil, fmt.Errorf("page %v of a list whose head was asked for", id)
}

// enterNew ends the switch: the new state is on a timeline of its own.
func (m *Machine) enterNew() {
	r := &m.restore
	r.phase, r.reload = RestoreSwitched, true
	r.epoch++
	m.timeline = nextTimeline(m.timeline)
	m.forgetChanges()
	m.clearStaged()
	// What came late for the old streams, as a skip, has left them here in the old epoch.
	m.streams.Store(&map[uint32]*stream{})
	for _, family := range []byte{localStreamOut, localStreamIn} {
		r.clear = append(r.clear, kv.PrefixSpan(AppendLocalKey(nil, m.cfg.ID, family)))
	}
	if old, err := DecodeSchema(r.schema); err == nil { // it was seen to be one
		m.beginBackfills(old)
	}
	r.schema, r.place = nil, nil
}

// nextTimeline is the timeline that a restore begins.
func nextTimeline(t uint64) uint64 { return max(mix64(t+0x9E3779B97F4A7C15), 1) }

// maxRestores bounds the restores of a cluster: looking for a timeline takes so many steps.
const maxRestores = 1 << 16

// TimelineAfter reports whether a timeline came after another by restores.
func TimelineAfter(t, than uint64) bool {
	for range maxRestores {
		if than = nextTimeline(than); than == t {
			return true
		}
	}
	return false
}

// restsWhileShut reports whether a command without an answer does nothing while the shard
// serves nothing. Who has proposed it does so again.
func restsWhileShut(kind byte) bool {
	switch kind {
	case cmdInit, cmdTrim, cmdExpire, CmdSetOwners, cmdBackfill, CmdJobStep, CmdJobEnd:
		return true
	}
	return false
}
