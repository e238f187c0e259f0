package ranking

import (
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/timeline"
)

// A summary holds the totals and the rankings of one shard. They all have the same slots, and are valid at the same
// position of the change log.
type summary struct {
	position graph.Position
	timeline timeline.ID // of position
	totals   shardTotals
	trackers map[string]*tracker // by graph.RankingDef.Key

	failing  bool              // the last update has failed
	lastSeen time.Time         // when the node last had the replica
	saved    map[string][]byte // the stored checkpoints
}

// windows returns the trackers of the current and the next windows of all rankings.
func (s *summary) windows() (all []*tracker) {
	for _, t := range s.trackers { // any order: the rankings are independent
		all = append(all, t)
		if t.next != nil {
			all = append(all, t.next)
		}
	}
	return all
}

func (s *summary) moveTo(v *view.View, pos graph.Position) {
	s.position = pos
	s.timeline = v.History.At(uint64(pos))
}

// reset moves to the position and the slots of a view, and makes all of them unknown.
func (s *summary) reset(v *view.View) {
	s.totals.first = v.Descriptor.First
	s.totals.slots = make([]slotTotals, slotCount(v.Descriptor))
	clear(s.trackers)
	s.moveTo(v, v.Position)
}

func slotCount(d *graph.ShardDescriptor) int { return int(d.Last-d.First) + 1 }

// truncate discards all but the first n slots.
func (s *summary) truncate(n int) {
	s.totals.slots = slices.Clone(s.totals.slots[:n])
	for _, t := range s.windows() {
		t.slots = slices.Clone(t.slots[:n])
		t.sorted = false
	}
}

// resume skips to the position of a view if its change log does not continue from that of the summary.
func (s *summary) resume(v *view.View) {
	own := v.Descriptor
	isLost := s.position > v.Position || s.timeline.Conflicts(v.History.At(uint64(s.position)))
	if isLost || s.totals.first != own.First || len(s.totals.slots) < slotCount(own) {
		s.reset(v)
	}
	if s.position >= v.ChangesTrimmed {
		return
	}

	// A bulk load, a restore and a recovery also leave a gap, and count as a change of every slot.
	windows := s.windows()
	for slot := own.First; slot <= own.Last; slot++ {
		if v.Publisher().LastChange(slot) > s.position {
			s.totals.slots[slot-own.First] = slotTotals{}
			for _, t := range windows {
				t.forget(slot)
			}
		}
	}
	s.moveTo(v, v.Position)
}

// track gives the summary a tracker for each ranking of a view, and no others. now is the cluster time, and level
// is the feature level of the cluster.
func (s *summary) track(v *view.View, now int64, level uint32, isClockRight bool) {
	trackers := map[string]*tracker{}
	for _, def := range v.Schema.Rankings() {
		t := s.trackers[def.Key]
		if t == nil {
			t = &tracker{first: s.totals.first, slots: make([]slot, len(s.totals.slots))}
		}
		if isClockRight {
			t.moveWindow(def, now, level)
		}
		if t.use(v, def, now) {
			trackers[def.Key] = t
		}
	}
	s.trackers = trackers
}

// validate reports whether a view is still valid. If not, it discards the rankings, which may have counted incomplete
// data.
func (s *summary) validate(v *view.View) bool {
	isValid := v.Validate() == nil
	if !isValid {
		clear(s.trackers)
	}
	return isValid
}

// follow applies the change log up to the position of a view. It decodes each record once, however many rankings there
// are. child returns the summary of a shard that a split has created.
func (s *summary) follow(ctx context.Context, v *view.View, child func(shard uint32) *summary) error {
	windows := s.windows()
	for s.position < v.Position {
		rows, through, err := v.ChangeRows(ctx, s.position)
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
				case rec.Position <= s.position:
				case rec.Kind == codec.RecSplit:
					s.split(v, rec, child(rec.SplitChild()))
				default:
					s.totals.apply(rec)
					for _, t := range windows {
						t.apply(rec)
					}
				}
			}

			if err := in.Err(); err != nil {
				s.reset(v) // A part of the row has been applied.
				return err
			}
		}
		s.moveTo(v, through)
	}

	if n := slotCount(v.Descriptor); len(s.totals.slots) > n { // A gap in the log has hidden a split.
		s.truncate(n)
	}
	s.totals.forgetExpired(v.Now)
	return nil
}

// split hands the slots that a RecSplit has moved to the summary of the new shard.
func (s *summary) split(v *view.View, rec *codec.Record, child *summary) {
	kept := min(int(rec.SplitSlot()-s.totals.first), len(s.totals.slots))

	child.moveTo(v, rec.Position)
	child.totals = shardTotals{first: rec.SplitSlot(), slots: slices.Clone(s.totals.slots[kept:])}
	clear(child.trackers)
	for key, t := range s.trackers { // any order: the keys are distinct
		child.trackers[key] = t.fork(kept)
	}
	s.truncate(kept)
}
