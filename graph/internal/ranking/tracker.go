package ranking

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/clock"
)

// maxClockSkew is how far another node may advance a window beyond this node's cluster time. A window
// that is further ahead is computed again, because the clock has been set back.
const maxClockSkew = clock.MaxCorrection

// A tracker keeps the index of one ranking, or the totals, up to date with one shard. Readers use only its atomic
// fields.
type tracker struct {
	result      atomic.Pointer[result]
	wantedSince atomic.Int64 // the window start that a reader waits for
	wantsScans  atomic.Bool  // a reader waits for the totals of unknown slots

	index
	codec.RankingPosition
	expiry   nextExpiry // of the metrics that index has counted
	next     *tracker   // ranks the next window of a metric, or is nil
	totals   slotTotals // used instead of index if the key is totalsKey
	failing  bool       // the last update of totals has failed
	backfill time.Time  // when an update last saw the backfill of a counter that the result includes
	lastSeen time.Time  // when the node last had the replica and the ranking
	saved    []byte     // the stored checkpoint
}

// result is the outcome of one update.
type result struct {
	graph.Ranking
	slots    graph.ShardDescriptor
	unranked int       // number of slots that must be scanned before the ranking is complete
	asOf     time.Time // the result includes all writes that were acknowledged before this time

	backfilling bool // the result may include a derived counter that is incomplete

	// These fields replace Ranking if the key is totalsKey.
	totals        graph.Totals
	schemaVersion uint64
}

// splitFunc receives the tracker for the slots that a split has moved to a new shard.
type splitFunc func(child uint32, t *tracker)

// isBackfilling records whether a backfill is running, and reports whether one has run within maxAge. The results of
// other shards may be that old, and so may lack what the backfill has sent to them.
func (t *tracker) isBackfilling(running bool) bool {
	if running {
		t.backfill = time.Now()
	}
	return time.Since(t.backfill) < maxAge
}

// fork returns a tracker that starts with a copy of the bounds.
func (t *tracker) fork() *tracker {
	forked := &tracker{first: t.first, slots: slices.Clone(t.slots), RankingPosition: t.RankingPosition}
	for i := range forked.slots {
		forked.slots[i].entries = slices.Clone(t.slots[i].entries)
	}
	return forked
}

// advance makes the bounds valid for the view and the current window. now is the cluster time. It
// returns src with the start of that window.
func (t *tracker) advance(ctx context.Context, src viewSource, now int64, onSplit splitFunc) (source, error) {
	v := src.view
	def := src.def
	own := v.Descriptor
	latest := def.Since(now + maxClockSkew.Microseconds())
	size := int(own.Last-own.First) + 1
	if t.first != own.First || len(t.slots) < size || t.Position > v.Position || t.Since > latest {
		t.index = index{first: own.First, slots: make([]slot, size)}
		t.RankingPosition = codec.RankingPosition{Position: v.Position}
		t.next = nil
	}

	since := max(t.Since, def.Since(now), min(t.wantedSince.Swap(0), latest))
	if since != t.Since {
		if t.next != nil && t.next.Since == since && t.next.Position == t.Position {
			t.index = t.next.index
		} else {
			t.timePassed()
		}
		t.next = nil
	}
	t.Since = since

	if t.expiry.hasPassed(v.Now) {
		t.expiry = 0
		t.timePassed()
	}

	src.since = since
	src.expiry = &t.expiry
	if ps := def.Periods; ps != nil {
		src.periods = graph.PeriodRange{Since: ps.PeriodOf(since), Until: ps.Stored(max(now, v.Now)).Until}
		if !ps.Keeps(src.periods.Since, v.Now) {
			return nil, graph.ErrReplicaBehind // The log is far ahead of the cluster time, which status reports.
		}
	}

	if t.Position < v.ChangesTrimmed { // The log was trimmed, or a bulk load or a recovery has left a gap.
		for i := range size {
			if v.Publisher().LastChange(t.first+graph.Slot(i)) > t.Position {
				t.slots[i] = slot{}
			}
		}
		t.Position = v.Position
		t.slots = t.slots[:size]
		t.sorted = false
	}

	for t.Position < v.Position {
		rows, through, err := v.ChangeRows(ctx, t.Position)
		if err != nil {
			return nil, err
		}

		for _, row := range rows {
			err := codec.ForEachChangeOrMark(row, t.Position,
				func(c *graph.Change) error { return t.apply(src, c, onSplit) },
				func(v graph.Vertex) error { return t.recount(src, v) })
			if err != nil {
				return nil, err // Applying these changes again only loosens the bounds.
			}
		}
		t.Position = through
	}

	return src, nil
}

func (t *tracker) apply(src viewSource, c *graph.Change, onSplit splitFunc) error {
	var newBound func(int64) int64
	switch def := src.def; {
	case c.Kind == graph.SlotsMoved:
		if n := int(c.Slot) - int(t.first); n < len(t.slots) {
			child := &tracker{first: c.Slot, slots: slices.Clone(t.slots[n:]), expiry: t.expiry}
			child.RankingPosition = t.RankingPosition
			child.Position = c.Position
			t.slots = slices.Clone(t.slots[:n])
			t.sorted = false
			onSplit(c.Child, child)
		}
		return nil
	case c.Withheld && c.Value == graph.Overflowed && def.RanksMetricOf(&c.Counter):
		newBound = func(int64) int64 { return overflowedScore.Sum }
	case c.Kind == graph.CounterChanged && def.RanksMetricOf(&c.Counter) && def.Periods == nil:
		newBound = func(int64) int64 { return c.Value }
	case c.Kind == graph.PeriodChanged && def.RanksMetricOf(&c.Counter) && def.Periods != nil:
		if c.Counter.Period < src.periods.Since {
			return nil
		}
		newBound = func(n int64) int64 { return saturatingAdd(max(n, 0), periodGain(c)) }
	case !def.Counts(c.List):
		return nil
	default:
		gain := maxGain(def, c, t.Since)
		newBound = func(n int64) int64 { return max(n, 0) + gain } // A repair can empty a list with a negative sum.
	}

	if !src.view.Descriptor.Owns(c.Slot) { // A later split has moved the slot.
		return t.changed(nil, c.Slot, c.List.Vertex.ID, newBound)
	}
	return t.changed(src, c.Slot, c.List.Vertex.ID, newBound)
}

// recount replaces the bound of a vertex that may have been hidden or unhidden. The view is newer than the rest
// of the log, so the remaining changes can only loosen that bound.
func (t *tracker) recount(src viewSource, v graph.Vertex) error {
	if v.Type != src.def.Vertex {
		return nil
	}

	at := graph.SlotOf(v)
	if !src.view.Descriptor.Owns(at) { // A later split has moved the slot, so the new shard must scan it.
		if i := int(at) - int(t.first); i >= 0 && i < len(t.slots) {
			t.slots[i] = slot{}
		}
		return nil
	}

	score, err := src.count(v.ID, false)
	if err != nil {
		return err
	}
	return t.changed(src, at, v.ID, func(int64) int64 { return score.Sum + score.Penalty })
}

// maxGain returns the most that a change of an edge adds to the count of its vertex, in the window that starts at
// since and in all later ones.
func maxGain(def *graph.RankingDef, c *graph.Change, since int64) (gain int64) {
	lowest, highest := def.Weights.Bounds()
	if c.Kind != graph.EdgeAdded {
		gain = -lowest // The former edge no longer counts.
	}

	tooOld := def.Window != 0 && c.Edge.Time < since
	switch {
	case c.Kind == graph.EdgeDeleted || tooOld:
		return gain
	case c.Kind == graph.ListRepaired: // The change has no labels.
		return gain + highest
	}
	return gain + max(def.Weights.Of(c.Edge.Props), 0)
}

// checkpoint returns the state to save, or nil if the index is not sorted. It names only the vertices of
// the result, so the ID of a deleted vertex disappears from it. It saves the peaks, because the window can
// advance before they are used.
func (t *tracker) checkpoint() []byte {
	if t.totals.Slots != nil {
		return t.totals.checkpoint().Encode()
	}
	if !t.sorted {
		return nil
	}

	c := codec.RankingCheckpoint{RankingPosition: t.RankingPosition, First: t.first}
	for _, s := range t.slots {
		saved := codec.RankingSlot{Known: s.known}
		rest := s.restPeak
		for _, e := range s.entries {
			if e.Count > 0 && e.Compare(t.cutoff) <= 0 {
				saved.Entries = append(saved.Entries, e.peak())
			} else if e.peak().Compare(rest) < 0 {
				rest = e.peak()
			}
		}

		saved.Rest.Count = rest.Count
		if rest.Count == t.cutoff.Count && rest.ID >= t.cutoff.ID {
			saved.Rest = t.cutoff
		}
		c.Slots = append(c.Slots, saved)
	}

	return c.Encode()
}

// restoreTracker returns the tracker that a checkpoint describes. It ignores a malformed checkpoint,
// because the index can be computed again.
func restoreTracker(row []byte) *tracker {
	t := &tracker{saved: slices.Clone(row)}
	if c, err := codec.DecodeTotalsCheckpoint(row); err == nil {
		t.totals = slotTotals{TotalsCheckpoint: c}
	}
	if c, err := codec.DecodeRankingCheckpoint(row); err == nil {
		t.RankingPosition = c.RankingPosition
		t.first = c.First
		for _, saved := range c.Slots {
			s := slot{
				known:    saved.Known,
				rest:     saved.Rest,
				restPeak: saved.Rest,
				inflated: saved.Rest.Count > 0,
				ranked:   len(saved.Entries),
			}
			for _, v := range saved.Entries {
				s.entries = append(s.entries, entry{RankedVertex: v})
			}
			t.slots = append(t.slots, s)
		}
	}
	return t
}
