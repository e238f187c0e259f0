package ranking

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/clock"
)

const (
	// maxClockSkew is how far another node may advance a window beyond this node's cluster time. A window
	// that is further ahead is computed again, because the clock has been set back.
	maxClockSkew = clock.MaxCorrection

	// windowLead is how long before its start the next window is ranked.
	windowLead = 15 * time.Minute
)

// A tracker keeps the index of one ranking valid for its window.
type tracker struct {
	index
	src         viewSource
	wantedSince atomic.Int64 // the window start that a reader waits for
	next        *tracker     // ranks the next window, or is nil
	backfill    backfillWatch
}

// fork returns a tracker that starts with a copy of the bounds, without those of the first n slots.
func (t *tracker) fork(n int) *tracker {
	forked := &tracker{first: t.first + graph.Slot(n), slots: slices.Clone(t.slots[n:]), src: t.src}
	for i := range forked.slots {
		forked.slots[i].entries = slices.Clone(forked.slots[i].entries)
	}
	return forked
}

// blank returns a tracker for the same slots that knows nothing.
func (t *tracker) blank() *tracker {
	return &tracker{first: t.first, slots: make([]slot, len(t.slots))}
}

// moveWindow advances the window to the cluster time now, and starts to rank the next one if that begins soon. level is
// the feature level of the cluster.
func (t *tracker) moveWindow(def *graph.RankingDef, now int64, level uint32) {
	latest := def.Since(now+maxClockSkew.Microseconds(), level)
	if t.src.since > latest {
		t.index = t.blank().index
		t.src.since = 0
	}

	since := max(t.src.since, def.Since(now, level), min(t.wantedSince.Swap(0), latest))
	if t.next != nil && t.next.src.since == since {
		t.index = t.next.index
		t.src.since = since
	}
	t.advance(def, since)

	// A sliding window of edges needs no preparation, because few of its counts change in one step.
	slidesOverEdges := def.Periods == nil && def.Slides()
	switch next := def.Since(now+windowLead.Microseconds(), level); {
	case slidesOverEdges || next <= since:
		t.next = nil
	case t.next == nil || t.next.src.since != next:
		t.next = t.fork(0)
		t.next.advance(def, next)
	}
}

// advance makes the bounds valid for the window that starts at since, which must not be an earlier one.
func (t *tracker) advance(def *graph.RankingDef, since int64) {
	switch {
	case since == t.src.since:
	case def.Slides():
		t.timePassed()
	default: // The bounds say nothing about the times after the end of the former window.
		t.index = t.blank().index
	}
	t.src.since = since
}

// use makes the tracker read a view at the cluster time now. It reports false if the view lacks a part of the window.
// The log is then far ahead of the cluster time, which the node's status reports.
func (t *tracker) use(v *view.View, def *graph.RankingDef, now int64) bool {
	t.src.view = v
	t.src.def = def
	t.src.until = def.Until(t.src.since)
	if t.src.expiry.hasPassed(v.Now) {
		t.src.expiry = 0
		t.timePassed()
	}

	if t.next != nil {
		t.next.use(v, def, now+windowLead.Microseconds()) // It starts later, so it cannot fail alone.
	}

	ps := def.Periods
	if ps == nil {
		return true
	}
	t.src.periods = graph.PeriodRange{
		Since: ps.PeriodOf(t.src.since),
		Until: min(ps.PeriodOf(t.src.until), ps.Stored(max(now, v.Now)).Until),
	}
	return ps.Keeps(t.src.periods.Since, v.Now)
}

// update ranks the window. It scans until the deadline, or for its share of time if that is longer, so that a new
// ranking cannot starve the others.
func (t *tracker) update(ctx context.Context, deadline time.Time, share time.Duration) (_ *rankingResult, err error) {
	if err := t.tighten(ctx, &t.src, deadline); err != nil {
		return nil, err
	}
	if time.Until(deadline) < share {
		deadline = time.Now().Add(share)
	}

	res := &rankingResult{Since: t.src.since, wantedSince: &t.wantedSince}
	if res.Entries, res.unscanned, err = t.rank(ctx, &t.src, deadline); err != nil {
		return nil, err
	}

	v, def := t.src.view, t.src.def
	res.backfilling = t.backfill.observe(v.Backfills.HasMetric(def.Vertex, def.Metric)) ||
		v.Schema.IsIncomplete(def.Vertex, def.Metric)
	return res, nil
}

// apply keeps the bounds valid after a record of the change log.
func (t *tracker) apply(rec *codec.Record) {
	def := t.src.def
	v := rec.List.Vertex

	switch rec.Kind {
	case codec.RecAdd, codec.RecDelete, codec.RecUpdate, codec.RecSync, codec.RecRepaired:
		if def.Counts(rec.List) {
			gain := maxGain(def, rec, t.src.window())
			// A repair can empty a list with a negative sum.
			t.setBound(v, func(n int64) int64 { return max(n, 0) + gain })
		}

	case codec.RecCounter, codec.RecPeriod:
		switch _, isOverflowed := rec.Overflowed(); {
		case v.Type != def.Vertex || rec.Metric != def.Metric:
		case rec.Value == graph.Overflowed && (isOverflowed || rec.Incomplete):
			t.setBound(v, func(int64) int64 { return overflowedScore.Sum })
		case rec.Kind == codec.RecCounter && def.Periods == nil:
			t.setBound(v, func(int64) int64 { return rec.Value })
		case rec.Kind == codec.RecPeriod && def.Periods != nil && t.src.covers(rec.Period.Micros()):
			t.setBound(v, func(n int64) int64 { return saturatingAdd(max(n, 0), periodGain(rec)) })
		}

	case codec.RecState:
		if marked, isMark := codec.ParseMarkKey([]byte(rec.Key)); isMark && marked.Type == def.Vertex {
			t.recount(marked)
		}
	}
}

// setBound calls index.changed. If a count fails, it leaves the slot to a scan, which reports the error.
func (t *tracker) setBound(v graph.Vertex, newBound func(int64) int64) {
	at := graph.SlotOf(v)
	var src source
	if t.src.view.Descriptor.Owns(at) { // Otherwise a later split has moved the slot.
		src = &t.src
	}

	if t.changed(src, at, v.ID, newBound) != nil {
		t.forget(at)
	}
}

// recount replaces the bound of a vertex that may have been hidden or unhidden. The view is newer than the rest
// of the log, so the remaining changes can only loosen that bound.
func (t *tracker) recount(v graph.Vertex) {
	at := graph.SlotOf(v)
	if t.src.view.Descriptor.Owns(at) {
		if score, err := t.src.count(v.ID, false); err == nil {
			t.setBound(v, func(int64) int64 { return score.Sum + score.Penalty })
			return
		}
	}
	t.forget(at) // The count has failed, or a later split has moved the slot.
}

// maxGain returns the most that a change of an edge adds to the count of its vertex, in the window w and in all
// parts of it.
func maxGain(def *graph.RankingDef, rec *codec.Record, w graph.Window) (gain int64) {
	lowest, highest := def.Weights.Bounds()
	if rec.Kind != codec.RecAdd {
		gain = -lowest // The former edge no longer counts.
	}

	isAbsent := rec.Kind == codec.RecSync && rec.Bits != codec.SyncVisible
	isOutside := def.HasWindow() && (rec.Time < w.Since || rec.Time >= w.Until)
	switch {
	case rec.Kind == codec.RecDelete || isAbsent || isOutside:
		return gain
	case rec.Kind == codec.RecRepaired: // The record has no labels.
		return gain + highest
	}
	return gain + max(def.Weights.Of(rec.Props), 0)
}
