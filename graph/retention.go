package graph

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/kv/wire"
)

// Retention is how much of its change log a shard keeps: what lies beyond one of the bounds
// is trimmed. A bound of 0 is none.
type Retention struct {
	Entries uint64        // changes
	Bytes   uint64        // of their rows
	Age     time.Duration // since they were made, in log time
}

// The bounds are part of the shard's state: its leader proposes those that it is configured
// with, so replicas trim alike, whatever their nodes are configured with. Before the first
// proposal a shard keeps MachineConfig.Retain changes.
//
// The log is trimmed at marks. There are at most 64 within each bound, and as many again
// from before a change of them, so they fit one small row:
//
//	row: version [1] | entries, bytes, age in µs | n × (position, log time in µs, bytes), each
//	     as the difference to the mark before it (uvarint)

// logMark is a place in the change log: all changes up to pos were made no later than at, and
// have taken `written` bytes.
type logMark struct {
	pos     uint64
	Time    int64
	written uint64
}

// LogRetention is what a shard keeps of its change log. A value that others can see is never
// changed: marks are only added behind them, or left out before.
type LogRetention struct {
	bounds  Retention
	written uint64 // bytes of all changes since there are marks
	marks   []logMark
}

// Marks lie no closer than this, so that one range tombstone covers many rows.
const (
	MarksPerBound  = 64
	MinMarkEntries = 1024
	MinMarkBytes   = 64 << 10
	leastAge       = time.Second
)

// step is the distance of marks within a bound.
func step(bound, least uint64) uint64 {
	if bound == 0 {
		return math.MaxUint64
	}
	return max(bound/MarksPerBound, least)
}

// markInterval is the longest time between a change and the mark behind it, in µs.
func markInterval(b *Retention) int64 {
	return int64(min(step(uint64(b.Age.Microseconds()), uint64(leastAge.Microseconds())), math.MaxInt64))
}

// beyond reports whether what lies before a mark is to be trimmed.
func (r *LogRetention) beyond(m logMark, pos uint64, now int64) bool {
	b := &r.bounds
	return b.Entries > 0 && pos-m.pos >= b.Entries || b.Bytes > 0 && r.written-m.written >= b.Bytes ||
		b.Age > 0 && now-m.Time >= b.Age.Microseconds()
}

// Advance sets a mark where one is due behind an entry, leaves out those that the log does not
// reach back to any more, and reports whether it changed anything.
func (r *LogRetention) Advance(pos uint64, now int64) (changed bool) {
	last, b := r.marks[len(r.marks)-1], &r.bounds
	if pos > last.pos && (pos-last.pos >= step(b.Entries, MinMarkEntries) || r.written-last.written >= step(b.Bytes, MinMarkBytes) ||
		now-last.Time >= markInterval(b)) {
		r.marks, changed = append(r.marks, logMark{pos, now, r.written}), true
	}
	for len(r.marks) > 1 && r.beyond(r.marks[1], pos, now) {
		r.marks, changed = r.marks[1:], true
	}
	return changed
}

// NextTrimTime is when time alone gives pass something to do.
func (r *LogRetention) NextTrimTime(pos uint64) int64 {
	if r.bounds.Age == 0 || len(r.marks) == 0 {
		return counter.Never
	}
	at := int64(counter.Never)
	if len(r.marks) > 1 {
		at = r.marks[1].Time + r.bounds.Age.Microseconds()
	}
	if last := r.marks[len(r.marks)-1]; pos > last.pos {
		at = min(at, last.Time+markInterval(&r.bounds))
	}
	return at
}

func (r *LogRetention) encode() []byte {
	b := binary.AppendUvarint([]byte{retainedVersion}, r.bounds.Entries)
	b = binary.AppendUvarint(b, r.bounds.Bytes)
	b = binary.AppendUvarint(b, uint64(r.bounds.Age.Microseconds()))
	var last logMark
	for _, m := range r.marks {
		b = binary.AppendUvarint(b, m.pos-last.pos)
		b = binary.AppendUvarint(b, uint64(m.Time-last.Time))
		b = binary.AppendUvarint(b, m.written-last.written)
		last = m
	}
	return b
}

const retainedVersion = 1

func DecodeLogRetention(row []byte) (r LogRetention, err error) {
	d := wire.Decoder{Rest: row}
	if v := d.Byte(); v != retainedVersion && d.Err == nil {
		d.Failf("retained changes: version %d", v)
	}
	r.bounds = decodeRetention(&d)
	var last logMark
	for len(d.Rest) > 0 {
		last = logMark{last.pos + d.Uvarint(), last.Time + int64(d.Uvarint()), last.written + d.Uvarint()}
		r.marks = append(r.marks, last)
	}
	if len(r.marks) == 0 {
		d.Failf("retained changes: no marks")
	}
	return r, d.Err
}

func decodeRetention(d *wire.Decoder) Retention {
	r := Retention{Entries: d.Uvarint(), Bytes: d.Uvarint()}
	age := d.Uvarint()
	if age > uint64(math.MaxInt64/time.Microsecond) {
		d.Failf("retention: %d µs", age)
	}
	r.Age = time.Duration(age) * time.Microsecond
	return r
}

// CmdSetRetention sets the bounds: entries, bytes, age in µs (uvarint).
const CmdSetRetention byte = 0x29

func EncodeSetRetention(r Retention) []byte {
	b := binary.AppendUvarint([]byte{CmdSetRetention}, r.Entries)
	b = binary.AppendUvarint(b, r.Bytes)
	return binary.AppendUvarint(b, uint64(r.Age.Microseconds()))
}

// applyRetain puts bounds into force. What the log has of before there were any counts as
// if it had been made now, without bytes.
func (m *Machine) applyRetain(body []byte) error {
	d := wire.Decoder{Rest: body}
	r := decodeRetention(&d)
	if err := d.Finish(); err != nil {
		return err
	}
	if m.retained.marks == nil {
		m.retained.marks = []logMark{{pos: m.changeFloor, Time: m.entry.Now}}
	}
	m.retained.bounds, m.retainedNew = r, true
	return nil
}

// logChanges adds a row to the change log.
func (m *Machine) logChanges(value []byte, last uint64) {
	r := row{key: changeKey(nil, m.cfg.ID, last), value: value, last: last}
	if m.retained.marks != nil {
		m.retained.written += uint64(len(r.key) + len(value))
	}
	m.rows = append(m.rows, r)
}

// retainSlack is how many changes past Retain gather before they are deleted, in a shard
// without bounds.
const retainSlack = 1 << 16

func (m *Machine) trimChanges() {
	switch {
	case m.retained.marks == nil:
		if m.pos-m.changeFloor > m.cfg.Retain+retainSlack {
			m.changeFloor = m.pos - m.cfg.Retain
		}
	case m.retained.Advance(m.pos, m.entry.Now):
		m.changeFloor, m.retainedNew = m.retained.marks[0].pos, true
	}
}

// forgetChanges trims the whole change log.
func (m *Machine) forgetChanges() {
	m.changeFloor = m.pos
	if m.retained.marks != nil {
		m.retained.marks, m.retainedNew = []logMark{{m.pos, m.entry.Now, m.retained.written}}, true
	}
}

func (m *Machine) cutRetained(b kv.Batch) error {
	if !m.retainedNew {
		return nil
	}
	m.retainedNew = false
	return b.Set(AppendLocalKey(nil, m.cfg.ID, LocalRetention), m.retained.encode())
}

func (m *Machine) loadRetained(written uint64) error {
	row, err := readLocal(m.cfg.Store, m.cfg.ID, LocalRetention)
	if row == nil || err != nil {
		return err
	}
	m.retained, err = DecodeLogRetention(row)
	m.retained.written = written
	return err
}

// putRetention gives a shard that this node leads the bounds of its configuration.
func (g *Store) putRetention(mb *member) {
	s := mb.group.Load()
	if s == nil || !mb.views.IsLeader() {
		return
	}
	v, err := mb.views.Acquire()
	if err != nil {
		return
	}
	defer v.release()
	if v.schema != nil && (v.Retention.marks == nil || v.Retention.bounds != g.cfg.Retain) {
		// A refused one is made good at the next look.
		_, _ = s.ProposeAsync(EncodeSetRetention(g.cfg.Retain), shard.System)
	}
}

// ChangeLogSize is how far the change log of a replica reaches back.
type ChangeLogSize struct {
	Entries, Bytes uint64
	// Since is when the oldest change was made at the earliest; zero where it has none.
	Since time.Time
}

func (v *view) ChangeLogSize() ChangeLogSize {
	out := ChangeLogSize{Entries: v.position - v.changeFloor}
	if len(v.Retention.marks) == 0 || out.Entries == 0 {
		return out
	}
	first := v.Retention.marks[0]
	out.Bytes, out.Since = v.Retention.written-first.written, time.UnixMicro(first.Time)
	return out
}
