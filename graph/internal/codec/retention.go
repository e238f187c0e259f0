package codec

import (
	"math"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// LogMark is a point at which the change log can be trimmed. The changes up to Position were made no
// later than Time, in Unix microseconds. Written is their total size in bytes.
type LogMark struct {
	Position graph.Position
	Time     int64
	Written  uint64
}

// LogRetention is the replicated retention state of a change log. The leader proposes the bounds,
// so replicas trim identically even if their nodes are configured differently. Copies can share
// Marks, because marks are only appended or dropped from the front.
type LogRetention struct {
	Bounds  graph.Retention
	Written uint64 // total bytes ever added to the log; stored in Meta
	Marks   []LogMark
	Hold    LogHold
}

// A LogHold exempts the changes after a position from the size limits of the log, because the archiver or
// the sink has not read them. The age limit still applies, because it bounds how long deleted data remains.
// The zero value holds nothing.
type LogHold struct {
	After graph.Position
	Bytes uint64 // the size of the log at which held changes are trimmed too
}

// These constants space out the points at which the change log can be trimmed (LogMarks). Wide
// spacing keeps the stored list of points small and lets each range deletion cover many rows.
const (
	marksPerBound   = 64
	MinMarkEntries  = 1024
	MinMarkBytes    = 64 << 10
	minMarkInterval = time.Second
)

// markSpacing returns the distance between the points at which the change log can be trimmed. The
// result has the same unit as bound, which is a retention limit.
func markSpacing(bound, minimum uint64) uint64 {
	if bound == 0 {
		return math.MaxUint64
	}
	return max(bound/marksPerBound, minimum)
}

// markInterval returns how soon after a change a LogMark must be added, in microseconds. The change
// log can be trimmed only at a LogMark.
func markInterval(b *graph.Retention) int64 {
	return int64(min(markSpacing(uint64(b.Age.Microseconds()), uint64(minMarkInterval.Microseconds())), math.MaxInt64))
}

// exceedsBounds reports whether the changes up to m fall outside the retention limits and must be deleted.
func (r *LogRetention) exceedsBounds(m LogMark, pos graph.Position, now int64) bool {
	b := &r.Bounds
	size := r.Written - m.Written
	switch {
	case b.Age > 0 && now-m.Time >= b.Age.Microseconds():
		return true
	case m.Position > r.Hold.After && size < r.Hold.Bytes:
		return false
	case b.Entries > 0 && pos-m.Position >= graph.Position(b.Entries):
		return true
	}
	return b.Bytes > 0 && size >= b.Bytes
}

// isMarkDue reports whether the log needs a new LogMark at its end.
func (r *LogRetention) isMarkDue(pos graph.Position, now int64) bool {
	first, last := r.Marks[0], r.Marks[len(r.Marks)-1]
	if pos <= last.Position {
		return false
	}
	entries := markSpacing(r.Bounds.Entries, MinMarkEntries)
	bytes := markSpacing(r.Bounds.Bytes, MinMarkBytes)
	if r.Hold.Bytes > 0 { // A held log can be thousands of times larger than its bounds.
		entries = max(entries, uint64(pos-first.Position)/marksPerBound)
		bytes = max(bytes, (r.Written-first.Written)/marksPerBound)
	}
	return uint64(pos-last.Position) >= entries || r.Written-last.Written >= bytes ||
		now-last.Time >= markInterval(&r.Bounds)
}

// LastMarkBefore returns the position of the last mark that is after neither pos nor the time t. If there is
// none, it returns that of the first mark. r.Marks must not be empty.
func (r *LogRetention) LastMarkBefore(pos graph.Position, t int64) graph.Position {
	return r.Marks[r.lastIndexBefore(pos, t)].Position
}

func (r *LogRetention) lastIndexBefore(pos graph.Position, t int64) int {
	i := 0
	for i+1 < len(r.Marks) && r.Marks[i+1].Position <= pos && r.Marks[i+1].Time <= t {
		i++
	}
	return i
}

// HoldUsage returns how close the oldest held changes are to being trimmed, from 0 to about 1.
func (r *LogRetention) HoldUsage(pos graph.Position, now int64) float64 {
	i := r.lastIndexBefore(r.Hold.After, math.MaxInt64) + 1
	if r.Hold.Bytes == 0 || i >= len(r.Marks) {
		return 0
	}
	m := r.Marks[i]
	size := r.Written - m.Written
	ofBounds := max(share(uint64(pos-m.Position), r.Bounds.Entries), share(size, r.Bounds.Bytes))
	ofAge := share(uint64(max(now-m.Time, 0)), uint64(r.Bounds.Age.Microseconds()))
	return max(min(ofBounds, share(size, r.Hold.Bytes)), ofAge)
}

// share returns the used fraction of a limit, where 0 means no limit.
func share(used, limit uint64) float64 {
	if limit == 0 {
		return 0
	}
	return float64(used) / float64(limit)
}

// Advance updates r.Marks, the points at which the change log can be trimmed. It adds a point if
// one is due and drops those outside the retention limits. It reports whether r.Marks changed.
func (r *LogRetention) Advance(pos graph.Position, now int64) (changed bool) {
	if r.isMarkDue(pos, now) {
		r.Marks = append(r.Marks, LogMark{pos, now, r.Written})
		changed = true
	}
	for len(r.Marks) > 1 && r.exceedsBounds(r.Marks[1], pos, now) {
		r.Marks = r.Marks[1:]
		changed = true
	}
	return changed
}

// NextTrimTime returns the time at which Advance will next change r.Marks, assuming no further
// writes. It returns counter.Never if there is no such time.
func (r *LogRetention) NextTrimTime(pos graph.Position) int64 {
	if r.Bounds.Age == 0 || len(r.Marks) == 0 {
		return counter.Never
	}
	at := int64(counter.Never)
	if len(r.Marks) > 1 {
		at = r.Marks[1].Time + r.Bounds.Age.Microseconds()
	}
	if last := r.Marks[len(r.Marks)-1]; pos > last.Position {
		at = min(at, last.Time+markInterval(&r.Bounds))
	}
	return at
}

// minChangeLogBytes is the minimum size to which TrimChangeLogs shrinks a change log, so that
// consumers that are nearly caught up do not miss changes.
const minChangeLogBytes = 1 << 20

// Reduced returns a command that trims about the given fraction of the log, or false if nothing can be trimmed.
// The log can be cut only at the points in r.Marks, so the command trims at least to the next such point. It
// keeps the hold, without which the other limits could trim far more unread changes.
func (r *LogRetention) Reduced(fraction float64) (SetRetention, bool) {
	if len(r.Marks) < 2 {
		return SetRetention{}, false
	}
	size := r.Written - r.Marks[0].Written
	afterNextMark := r.Written - r.Marks[1].Written
	target := min(max(uint64(float64(size)*(1-fraction)), minChangeLogBytes), afterNextMark)
	c := SetRetention{Bounds: r.Bounds, Hold: r.Hold}
	c.Bounds.Bytes = target
	c.Hold.Bytes = min(c.Hold.Bytes, target)
	return c, target >= minChangeLogBytes
}

const retentionVersion = 2

// Encode returns the encoded row value. It omits r.Written, which is stored in the Meta row.
func (r *LogRetention) Encode() []byte { return encode(retentionVersion, r) }

// DecodeLogRetention decodes a row written by LogRetention.Encode.
func DecodeLogRetention(row []byte) (LogRetention, error) {
	r, err := decodeRow[LogRetention](retentionVersion, row)
	if err != nil {
		return r, err
	}
	if len(r.Marks) == 0 {
		return r, kv.Corruptionf("stored change log retention state has no positions at which to trim the log")
	}
	return r, SetRetention{Bounds: r.Bounds}.validate()
}

// SetRetention is the command that sets the bounds of the change log.
type SetRetention struct {
	Bounds graph.Retention
	Hold   LogHold
}

// Encode returns r encoded for the Raft log.
func (r SetRetention) Encode() []byte { return encode(CmdSetRetention, r) }

func (r SetRetention) validate() error {
	if r.Bounds.Age < 0 {
		return kv.Corruptionf("retention age of %v is negative", r.Bounds.Age)
	}
	return nil
}
