package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/counter"
)

// Raft entries that change only counters are not written to the store immediately. Readers get the new
// values from memory, and a restart replays the unwritten entries. A hot counter is therefore written only
// occasionally. These limits bound the memory used and the time that the eventual write takes.
const (
	maxUnwrittenChanges = 1 << 15
	maxUnwrittenTime    = time.Second
)

func changesOnlyCounters(kind byte) bool {
	switch kind {
	case codec.CmdIncrement, codec.CmdSetCounter, codec.CmdRemoveCounter, codec.CmdEdit, codec.CmdExpire:
		return true
	}
	return false
}

// PublishUnwritten implements statemachine.DeferredWriter.
func (m *Machine) PublishUnwritten(uint64) bool {
	counters := m.counters.state
	if !m.batch.countersOnly || counters == nil || counters.CacheFull() || m.views.Peek() == nil ||
		max(m.log.pos-m.batch.startPos, uint64(counters.PendingRows())) >= maxUnwrittenChanges ||
		m.meta.clock.Now-m.batch.startTime >= maxUnwrittenTime.Microseconds() {
		return false
	}
	m.overlayVersion++
	v := m.newView()
	v.Overlay, v.OverlayVersion = counters.PublishOverlay(m.overlayVersion), m.overlayVersion
	m.log.publishPositions(m.views)
	m.views.PublishOverlay(v)
	m.views.Notify()
	return true
}

// Publish implements statemachine.Machine.
func (m *Machine) Publish(uint64) {
	m.lists.updateCache()
	m.log.publishPositions(m.views)
	m.counters.committed()
	err := m.finishSplit()
	if err == nil && m.restore.needsReload {
		err = m.reload()
	}
	if err == nil {
		err = m.RenewView()
	}
	if err != nil {
		// Readers continue to see the previous snapshot, and health checks report the error.
		_ = m.views.Fail(fmt.Errorf("shard %d: making applied writes visible to readers: %w", m.cfg.ID, err))
	}
	m.lists.finishBatch()
	m.streams.notify(m.outbox, m.views.Routes())
	m.batch = batchState{startPos: m.log.pos, startTime: m.meta.clock.Now, countersOnly: err == nil}
	m.views.Notify()
}

// RenewView gives readers a new storage snapshot. Call it only when all applied entries have been
// written to the store.
func (m *Machine) RenewView() error {
	snap, err := m.cfg.Store.NewSnapshot()
	if err != nil {
		return err
	}
	if s := m.meta.schema; m.cfg.OnSchemaReplaced != nil && s != nil && s.ReplacedAt != 0 {
		m.cfg.OnSchemaReplaced(s)
	}
	if m.cfg.OnTimeline != nil && m.meta.schema != nil {
		m.cfg.OnTimeline(m.log.timeline)
	}
	m.views.Publish(m.newView(), snap, m.batch.checkpoint)
	if m.meta.publishOwners(m.views) && m.cfg.OnOwnersChanged != nil {
		m.cfg.OnOwnersChanged(m.meta.owners)
	}
	m.streams.publishCursors(m.views)
	return nil
}

func (m *Machine) newView() *view.View {
	v := &view.View{
		Restoring: m.restore.closed(), RestoreID: m.restore.id,
		Schema: m.meta.schema, Owners: m.meta.owners, Descriptor: m.meta.own,
		Lineage: m.meta.lineage, Origin: m.meta.origin, Now: m.meta.clock.Now, Elapsed: m.meta.clock.Elapsed,
		Timeline: m.log.timeline, Position: m.log.pos, ChangeFloor: m.log.floor, Retention: m.log.retention,
		Totals: slices.Clone(m.lists.totals), Backfills: m.derived.backfills, Purge: m.purge.running,
		MarkCount: len(m.marks.byVertex), Jobs: m.marks.runningJobs(), Outbox: m.streams.shared,
		NextExpiry: counter.Never, NextRequestIDExpiry: counter.Never,
	}
	if counters := m.counters.state; counters != nil {
		v.NextExpiry, v.NextRequestIDExpiry = counters.NextExpiry(), counters.NextDedupeExpiry()
	}
	return v
}
