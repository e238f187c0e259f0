package store

import (
	"slices"
	"time"

	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/counter"
)

// Where a log entry changed counters alone, readers need no cut: they see the changed rows in
// memory, beside the snapshot of the last cut, which shows all else. So a counter that is changed
// again and again is written once in a while, and not with each entry. After a restart these
// entries are applied again.

// shown is what readers see beyond the last cut.
type shown struct {
	able   bool   // nothing but counters was changed since
	number uint64 // of the last Show
	// Where the last cut was made.
	pos uint64
	at  int64 // log time
}

// A cut comes after so many changes, or so long, at the latest. The first bounds how long it
// takes, which holds up the shard's other calls, and what is kept in memory.
const (
	shownChanges = 1 << 15
	shownTime    = time.Second
)

// countsOnly reports whether commands of a kind change counters alone.
func countsOnly(kind byte) bool {
	switch kind {
	case codec.CmdIncrement, codec.CmdSetCounter, codec.CmdRemoveCounter, codec.CmdEdit, codec.CmdExpire:
		return true
	}
	return false
}

// PublishUnwritten implements shard.Shower.
func (m *Machine) PublishUnwritten(uint64) bool {
	s := &m.shown
	if !s.able || m.counters == nil || m.counters.CacheFull() || max(m.pos-s.pos, uint64(m.counters.PendingRows())) >= shownChanges || m.entry.Now-s.at >= shownTime.Microseconds() {
		return false
	}
	if m.views.Peek() == nil { // closed
		return false
	}
	s.number++
	v := m.newView()
	v.Overlay, v.OverlayVersion = m.counters.PublishOverlay(s.number), s.number
	m.tellTouched()
	m.views.PublishOverlay(v)
	m.views.Notify()
	return true
}

// tellTouched tells readers how far the changed slots have come.
func (m *Machine) tellTouched() {
	for _, t := range m.touched {
		m.views.SetLastChange(t.Slot, t.Pos)
	}
	m.touched = m.touched[:0]
}

// newView returns the state as it is now, where a snapshot shows what the store has of it.
func (m *Machine) newView() *view.View {
	v := &view.View{
		Position: m.pos, Totals: slices.Clone(m.totals),
		Now: m.entry.Now, Elapsed: m.entry.Elapsed, Schema: m.schema, Timeline: m.timeline,
		ChangeFloor: m.changeFloor, Retention: m.retained, Owners: m.owners, Descriptor: m.own, Restoring: m.restore.shut(), RestoreID: m.restore.id, Lineage: m.family, Origin: m.birth, Backfills: m.backfills, NextExpiry: counter.Never, NextRequestIDExpiry: counter.Never,
	}
	if m.counters != nil {
		v.MarkCount, v.Jobs = len(m.marks.of), m.marks.runningJobs()
		v.NextExpiry, v.NextRequestIDExpiry = m.counters.NextExpiry(), m.counters.NextDedupeExpiry()
	}
	return v
}
