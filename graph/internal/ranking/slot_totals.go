package ranking

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// slotTotals keeps the totals of one shard's slots up to date. The zero value knows no slot.
type slotTotals struct {
	codec.TotalsCheckpoint
	// validUntil holds the time at which the first metric of a slot expires. Most slots have no such metric.
	validUntil map[graph.Slot]int64
}

// expireBy makes a slot unknown at the given time.
func (t *slotTotals) expireBy(slot graph.Slot, at int64) {
	if t.validUntil == nil {
		t.validUntil = map[graph.Slot]int64{}
	}
	t.validUntil[slot] = min(at, cmp.Or(t.validUntil[slot], counter.Never))
}

// forgetExpired makes the slots unknown in which a metric has expired by the given time.
func (t *slotTotals) forgetExpired(now int64) {
	for slot, at := range t.validUntil { // any order: the slots are independent
		if at > now {
			continue
		}

		delete(t.validUntil, slot)
		if i := int(slot - t.First); i < len(t.Slots) {
			t.Slots[i] = codec.SlotTotals{}
		}
	}
}

// checkpoint returns the totals that stay valid without validUntil.
func (t *slotTotals) checkpoint() codec.TotalsCheckpoint {
	lasting := slotTotals{TotalsCheckpoint: t.TotalsCheckpoint, validUntil: maps.Clone(t.validUntil)}
	lasting.Slots = slices.Clone(t.Slots)
	lasting.forgetExpired(counter.Never)
	return lasting.TotalsCheckpoint
}

// advance brings the totals to the position of a view. The slots that the change log cannot update become unknown.
// onSplit receives the slots that a split has moved to a new shard.
func (t *slotTotals) advance(
	ctx context.Context, v *view.View, onSplit func(child uint32, moved codec.TotalsCheckpoint),
) error {
	own := v.Descriptor
	inLog := v.ChangesTrimmed <= t.Position && t.Position <= v.Position
	if !inLog || t.Timeline.Conflicts(v.History.At(uint64(t.Position))) {
		t.Slots = nil
	}

	for len(t.Slots) > 0 && t.Position < v.Position {
		rows, through, err := v.ChangeRows(ctx, t.Position)
		if replaced := v.Validate(); replaced != nil {
			return replaced
		}
		if err != nil {
			return err
		}

		for _, row := range rows {
			in := codec.ReadRow(row)
			in.OmitCounterKeys = true
			for in.Next() {
				switch rec := &in.Rec; {
				case rec.Position <= t.Position:
				case rec.Kind == codec.RecSplit:
					onSplit(rec.SplitChild(), t.split(v, rec))
				default:
					t.apply(rec)
				}
			}

			if err := in.Err(); err != nil {
				t.Slots = nil // A part of the row has been applied.
				return err
			}
		}
		t.moveTo(v, through)
	}

	if size := int(own.Last-own.First) + 1; t.First != own.First || len(t.Slots) != size {
		t.First = own.First
		t.Slots = make([]codec.SlotTotals, size)
		t.moveTo(v, v.Position)
	}

	t.forgetExpired(v.Now)
	return nil
}

func (t *slotTotals) moveTo(v *view.View, pos graph.Position) {
	t.Position = pos
	t.Timeline = v.History.At(uint64(pos))
}

// split removes the slots that a RecSplit has moved, and returns them.
func (t *slotTotals) split(v *view.View, rec *codec.Record) codec.TotalsCheckpoint {
	kept := min(int(rec.SplitSlot()-t.First), len(t.Slots))
	moved := codec.TotalsCheckpoint{
		Position: rec.Position,
		Timeline: v.History.At(uint64(rec.Position)),
		First:    rec.SplitSlot(),
		Slots:    t.checkpoint().Slots[kept:],
	}
	t.Slots = slices.Clone(t.Slots[:kept])
	return moved
}

// apply updates the totals with one record. It runs for every change on every replica, so it must stay cheap.
func (t *slotTotals) apply(rec *codec.Record) {
	if rec.List.Dir != graph.Out || rec.List.Vertex.Type == 0 {
		return // The record is for an inverse edge, a free-form counter or another kind of row.
	}
	i := int(graph.SlotOf(rec.List.Vertex) - t.First)
	if i >= len(t.Slots) || !t.Slots[i].Known {
		return
	}

	s := &t.Slots[i]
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
		if rec.ExpireAt != 0 {
			t.expireBy(t.First+graph.Slot(i), rec.ExpireAt)
		}
	case codec.RecSync, codec.RecRepaired:
		*s = codec.SlotTotals{}
	}
}

// sum returns the totals of all known slots, and the number of unknown ones.
func (t *slotTotals) sum() (totals graph.Totals, unknown int) {
	for _, s := range t.Slots {
		totals.Add(s.Totals)
		if !s.Known {
			unknown++
		}
	}
	return totals, unknown
}

// scan scans unknown slots until the deadline, and at least one. v must be at t.Position, and have no unwritten
// changes.
func (t *slotTotals) scan(ctx context.Context, v *view.View, deadline time.Time) error {
	it, err := v.Snapshot.NewIter(codec.DataSpan(v.Descriptor)) // See viewSource.rows.
	if err != nil {
		return err
	}
	defer it.Close()

	for i := range t.Slots {
		if t.Slots[i].Known {
			continue
		}

		totals, err := t.scanSlot(ctx, v, it, t.First+graph.Slot(i))
		if replaced := v.Validate(); replaced != nil {
			return replaced
		}
		if err != nil {
			return err
		}
		t.Slots[i] = codec.SlotTotals{Known: true, Totals: totals}

		if time.Now().After(deadline) {
			break
		}
	}
	return nil
}

func (t *slotTotals) scanSlot(
	ctx context.Context, v *view.View, it kv.Iterator, slot graph.Slot,
) (totals graph.Totals, _ error) {
	add := func() error { return t.addRow(&totals, v, it) }
	for _, def := range v.Schema.VertexTypes() {
		if err := scanRows(ctx, it, codec.VertexTypeSpan(slot, def.ID), add); err != nil {
			return nil, err
		}
	}
	return totals, nil
}

// addRow adds the iterator's row to the totals, if it is a row of metrics or the head of a visible Out list.
func (t *slotTotals) addRow(totals *graph.Totals, v *view.View, it kv.Iterator) error {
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
		validUntil, err := codec.AddMetrics(totals, v.Schema, owner.Type, value, v.Now)
		if err == nil && validUntil != counter.Never {
			t.expireBy(graph.SlotOf(owner), validUntil)
		}
		return err
	}

	count, err := edgelist.DecodeCount(value)
	if err != nil {
		return fmt.Errorf("list %v: %w", l, err)
	}
	totals.Replace(graph.EdgeTotal(l.Type), 0, int64(count))
	return nil
}
