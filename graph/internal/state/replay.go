package state

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// Replay applies archived change log records at the given time, and commits them. It is for offline
// restores only, and requires Config.Replay. The records must belong to the shard's slots, and must continue its
// state without a gap.
//
// A record holds the result of a write, so no rule of the schema is applied again. Inverse edges, totals,
// label indexes, derived counters and expiry queues follow as they do for ordinary writes. Replay ignores
// the records of types that are not in the shard's schema.
func (m *Machine) Replay(now int64, records []codec.Record) (err error) {
	m.meta.clock.Now = now
	m.entry = entryState{}
	m.log.startEntry(now)

	for i := range records {
		switch rec := &records[i]; rec.Kind {
		case codec.RecState:
			err = m.replayState(rec)
		case codec.RecCounter, codec.RecPeriod:
			err = m.replayCounter(rec)
		default:
			err = m.edges.replay(rec)
		}
		if err != nil {
			return fmt.Errorf("replaying change %d of slot %d: %w", records[i].Position, records[i].Slot(), err)
		}
	}

	if err := m.derived.finishCommand(); err != nil {
		return err
	}
	if err := m.finishEntry(); err != nil {
		return err
	}
	return m.Commit()
}

// replay gives a forward edge the state that rec describes.
func (ew *edgeWriter) replay(rec *codec.Record) error {
	f, ok := ew.resolve(rec.List.Type, rec.List.Vertex.ID, rec.Neighbor)
	if !ok {
		return nil
	}
	if f.def.Symmetric && f.src > f.dst {
		return nil // The record is for the inverse of a symmetric edge.
	}

	var err error
	if rec.Kind == codec.RecAdd && !ew.meta.recoveries.NeedsRepair() {
		err = ew.deleteIfHidden(f) // The edge was not visible, so the add need not read its list.
	} else {
		_, err = ew.delete(f, deletion{})
	}
	if err != nil {
		return err
	}
	if rec.Kind == codec.RecDelete || rec.Kind == codec.RecDeleteHidden {
		return nil
	}

	if _, err := ew.add(f, edgeOf(rec), rec.Newest, rec.Cause); err != nil {
		return err
	}
	if rec.Kind != codec.RecHide {
		return nil
	}
	return ew.hide(f, edgeOf(rec), codec.HiddenBy(rec.Bits))
}

func (ew *edgeWriter) deleteIfHidden(f forwardEdge) error {
	_, _, hidden, err := ew.getHidden(f)
	if err == nil && hidden {
		_, err = ew.delete(f, deletion{})
	}
	return err
}

func (m *Machine) replayCounter(rec *codec.Record) error {
	e := graph.CounterEdit{
		Counter:  graph.CounterRef{Vertex: rec.List.Vertex, Metric: rec.Metric, Key: rec.Key},
		Kind:     counter.Put,
		Value:    rec.Value,
		ExpireAt: rec.ExpireAt,
	}
	if rec.Deleted {
		e.Kind = counter.Remove
	}
	if _, allowed := m.counters.schemaBounds(&e); !allowed { // The metric is derived or has been dropped.
		return nil
	}

	if rec.Kind == codec.RecCounter {
		_, err := m.counters.editValue(&e, counter.Bounds{}) // Each changed period has a record of its own.
		return err
	}

	// The record may have an earlier calendar. If it also fits this one, it is older than the first complete period.
	ps := m.counters.periodsOf(&e.Counter)
	if ps == nil || !ps.StartsPeriod(rec.Period.Micros()) {
		return nil
	}
	e.Counter.Period = rec.Period
	return m.counters.setPeriod(e.Counter, rec.Value, rec.Cause)
}

func (m *Machine) replayState(rec *codec.Record) error {
	key := []byte(rec.Key)
	if !codec.IsKnownKey(key) {
		return kv.Corruptionf("key %x has an unknown row type", key)
	}
	if c, ok := codec.ParseReceiptKey(key); ok {
		if _, declared := m.meta.schema.MetricByID(c.Vertex.Type, c.Metric); !declared {
			return nil
		}
	}

	v, ok := codec.VertexOfKey(key)
	switch {
	case !ok:
		c, err := codec.Decode[codec.CounterState](rec.Props)
		if err == nil {
			_, err = m.counters.state.Edit(counter.Edit{
				Ref:      counter.Ref{Slot: uint16(rec.Slot()), Row: key},
				Kind:     counter.Put,
				Value:    c.Value,
				ExpireAt: c.ExpireAt,
			}, m.meta.clock.Now)
		}
		return err
	case !m.meta.schema.HasVertexType(v.Type):
	case codec.IsStringIDKey(key):
		m.lists.unwritten.SetStringID(v, codec.StringIDRow(rec.Props))
	default:
		return m.jobs.replayMark(v, rec.Props)
	}

	return nil
}

func (jr *jobRunner) replayMark(v graph.Vertex, row []byte) (err error) {
	var mark codec.Mark
	if len(row) > 0 {
		if mark, err = codec.DecodeMark(row); err != nil {
			return err
		}
	}

	old := jr.marks.byVertex[v]
	sameJob := old.Running() && mark.Running() && old.StartTime == mark.StartTime
	if sameJob && mark.Clear.Until <= old.Clear.Until {
		return nil // The record adds no work. See logRedundantRequest.
	}

	// A deletion removes the vertex's quota usage when it starts and when it ends, without logging that.
	if mark.State == graph.VertexDeleting || jr.marks.state(v) == graph.VertexDeleting {
		if _, err := jr.counters.removeVertex(v, math.MaxInt); err != nil {
			return err
		}
	}
	if mark.State == graph.VertexDeleting {
		jr.recordDeletion(v, &mark)
	}

	mark.LastRequest = 0 // The position belongs to the archived cluster.
	jr.marks.set(v, mark)
	return nil
}

// RestartJobs ends a replay. A replay loses the requests that were between two shards at its end, so every
// running job scans its lists again. A job also starts for a hidden vertex that has visible edges, and for a
// vertex in unhidden that is active but has hidden edges. Both result from differences between the shards' clocks.
func (m *Machine) RestartJobs(unhidden []graph.Vertex) error {
	for _, v := range slices.Concat(slices.SortedFunc(maps.Keys(m.marks.byVertex), compareVertices), unhidden) {
		mark := m.marks.byVertex[v]
		hidden, _, err := m.jobs.countEdges(v, &codec.Mark{State: graph.VertexUnhiding})
		if err != nil {
			return err
		}
		all, _, err := m.jobs.countEdges(v, &codec.Mark{State: graph.VertexHiding})
		if err != nil {
			return err
		}

		if m.bufferFull() {
			if err := m.Commit(); err != nil {
				return err
			}
		}

		switch {
		case mark.Running():
		case mark.State == graph.VertexHidden && all > hidden:
			mark.State = graph.VertexHiding
		case mark.State == graph.VertexActive && hidden > 0:
			mark = codec.Mark{State: graph.VertexUnhiding, StartTime: m.meta.clock.Now, Total: hidden}
		default:
			continue
		}

		mark.Scanned = false
		mark.Cursor = codec.JobCursor{}
		mark.Done = 0
		m.marks.set(v, mark)
	}

	return m.Commit()
}
