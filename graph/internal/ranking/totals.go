package ranking

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// shardTotals holds the totals of each slot of a shard.
type shardTotals struct {
	first      graph.Slot
	slots      []slotTotals
	isComplete bool // the last update has left no slot unknown
	// wantsScans is set while a reader waits. Many clusters never read their totals, so other scans do not hurry.
	wantsScans atomic.Bool
	backfill   backfillWatch
}

// slotTotals holds the totals of one slot. The zero value knows nothing about it.
type slotTotals struct {
	codec.SlotTotals
	expiry nextExpiry // of the slot's metrics
}

// forgetExpired makes the slots unknown in which a metric has expired by the given time.
func (t *shardTotals) forgetExpired(now int64) {
	for i := range t.slots {
		if t.slots[i].expiry.hasPassed(now) {
			t.slots[i] = slotTotals{}
		}
	}
}

// apply updates the totals with one record. It runs for every change on every replica, so it must stay cheap.
func (t *shardTotals) apply(rec *codec.Record) {
	if rec.List.Dir != graph.Out || rec.List.Vertex.Type == 0 {
		return // The record is for an inverse edge, a free-form counter or another kind of row.
	}
	i := int(graph.SlotOf(rec.List.Vertex) - t.first)
	if i >= len(t.slots) || !t.slots[i].Known {
		return
	}

	s := &t.slots[i]
	switch rec.Kind {
	case codec.RecAdd:
		s.Totals.Replace(graph.EdgeTotal(rec.List.Type), 0, 1)
	case codec.RecDelete:
		s.Totals.Replace(graph.EdgeTotal(rec.List.Type), 1, 0)
	case codec.RecCounter: // Delta may have wrapped around, but the former value is still exact.
		s.Totals.Replace(graph.MetricTotal(rec.List.Vertex.Type, rec.Metric), rec.Value-rec.Delta, rec.Value)
		switch before, after := rec.Overflowed(); {
		case after && !before:
			s.Totals.CountOverflowed(rec.List.Vertex.Type, rec.Metric, 1)
		case before && !after:
			s.Totals.CountOverflowed(rec.List.Vertex.Type, rec.Metric, -1)
		}
		s.expiry.observe(rec.ExpireAt)
	case codec.RecSync, codec.RecRepaired:
		*s = slotTotals{}
	}
}

// sum returns the totals of all known slots, and the number of unknown ones.
func (t *shardTotals) sum() (totals graph.Totals, unknown int) {
	for _, s := range t.slots {
		totals.Add(s.Totals)
		if !s.Known {
			unknown++
		}
	}
	return totals, unknown
}

// update returns the totals of a view, which must be at their position. Unless the view has unwritten changes, it first
// scans unknown slots until the deadline, and at least one.
func (t *shardTotals) update(
	ctx context.Context, v *view.View, it kv.Iterator, deadline time.Time,
) (*totalsResult, error) {
	for i := range t.slots {
		if t.slots[i].Known || v.Overlay != nil {
			continue
		}

		scanned, err := scanTotals(ctx, v, it, t.first+graph.Slot(i))
		if replaced := v.Validate(); replaced != nil {
			return nil, replaced
		}
		if err != nil {
			return nil, err
		}
		t.slots[i] = scanned

		if time.Now().After(deadline) {
			break
		}
	}

	res := &totalsResult{schemaVersion: v.Schema.Version, wantsScans: &t.wantsScans}
	res.sums, res.unknown = t.sum()
	res.backfilling = t.backfill.observe(len(v.Backfills) > 0) || len(v.Schema.IncompleteCounters()) > 0
	if t.isComplete = res.unknown == 0; t.isComplete {
		t.wantsScans.Store(false)
	}
	return res, nil
}

func scanTotals(ctx context.Context, v *view.View, it kv.Iterator, slot graph.Slot) (slotTotals, error) {
	s := slotTotals{Known: true}
	add := func() error { return s.addRow(v, it) }
	for _, def := range v.Schema.VertexTypes() {
		if err := scanRows(ctx, it, codec.VertexTypeSpan(slot, def.ID), add); err != nil {
			return slotTotals{}, err
		}
	}
	return s, nil
}

// addRow adds the iterator's row to the totals, if it is a row of metrics or the head of a visible Out list.
func (s *slotTotals) addRow(v *view.View, it kv.Iterator) error {
	l, _, isList := codec.ParseListKey(it.Key())
	isCounted := isList && l.Dir == graph.Out && !v.Load.Hides(l.Type)
	owner, hasMetrics := codec.ParseMetricsKey(it.Key())
	if !isCounted && !hasMetrics {
		return nil
	}

	value, err := it.Value()
	if err != nil {
		return err
	}
	if hasMetrics {
		validUntil, err := codec.AddMetrics(&s.Totals, v.Schema, owner.Type, value, v.Now)
		s.expiry.observe(validUntil)
		return err
	}

	count, err := edgelist.DecodeCount(value)
	if err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}
	s.Totals.Replace(graph.EdgeTotal(l.Type), 0, int64(count))
	return nil
}
