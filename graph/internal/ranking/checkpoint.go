package ranking

import (
	"bytes"
	"errors"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

const checkpointInterval = time.Minute

func (s *Service) load() error {
	s.updating.Lock()
	defer s.updating.Unlock()

	return kv.ForEach(s.store, codec.RankingCheckpointSpan(), func(k, row []byte) error {
		shard, key := codec.ParseRankingCheckpointKey(k)
		s.summary(shard).restore(key, row)
		return nil
	})
}

// save writes the checkpoints that have changed. It forgets the replicas that have been gone for a while. It does not
// do so at once, because the replica of a new shard starts after its summary.
func (s *Service) save() (err error) {
	s.updating.Lock()
	defer s.updating.Unlock()

	b := s.store.NewBatch()
	defer b.Close()

	for shard, sum := range s.summaries { // any order: the keys are distinct
		rows := sum.checkpoints()
		if time.Since(sum.lastSeen) > checkpointInterval/2 {
			rows = nil
			delete(s.summaries, shard)
			s.results.Delete(shard)
		}

		for key := range sum.saved { // any order: the keys are distinct
			if rows[key] == nil {
				err = errors.Join(err, b.Delete(codec.RankingCheckpointKey(shard, key)))
			}
		}
		for key, row := range rows { // any order: the keys are distinct
			if !bytes.Equal(row, sum.saved[key]) {
				err = errors.Join(err, b.Set(codec.RankingCheckpointKey(shard, key), row))
			}
		}
		sum.saved = rows
	}

	if err != nil || b.Count() == 0 {
		return err
	}
	return b.Commit(kv.NoSync)
}

// checkpoints returns the rows to store, by the last part of their keys. They must all have the same position, so it
// returns the stored ones if an index is not sorted.
func (s *summary) checkpoints() map[string][]byte {
	totals := codec.TotalsCheckpoint{Position: s.position, Timeline: s.timeline, First: s.totals.first}
	for _, slot := range s.totals.slots {
		if slot.expiry != 0 { // A checkpoint cannot say when the totals of a slot become invalid.
			slot = slotTotals{}
		}
		totals.Slots = append(totals.Slots, slot.SlotTotals)
	}

	rows := map[string][]byte{codec.TotalsKey: totals.Encode()}
	for key, t := range s.trackers { // any order: the keys are distinct
		if !t.sorted {
			return s.saved
		}
		rows[key] = t.checkpoint(s.position).Encode()
	}
	return rows
}

// restore adds a checkpoint to the summary. The first one sets the position and the slots. That is the one of the
// totals if there is one, because its key is the lowest. A scan replaces one that is malformed or does not match.
func (s *summary) restore(key string, row []byte) {
	s.saved[key] = bytes.Clone(row)

	if key == codec.TotalsKey {
		if c, err := codec.DecodeTotalsCheckpoint(row); err == nil {
			s.position = c.Position
			s.timeline = c.Timeline
			s.totals.first = c.First
			for _, saved := range c.Slots {
				s.totals.slots = append(s.totals.slots, slotTotals{SlotTotals: saved})
			}
		}
		return
	}

	c, err := codec.DecodeRankingCheckpoint(row)
	if err != nil {
		return
	}
	if s.totals.slots == nil {
		s.position = c.Position
		s.totals = shardTotals{first: c.First, slots: make([]slotTotals, len(c.Slots))}
	}
	if c.Position == s.position && c.First == s.totals.first && len(c.Slots) == len(s.totals.slots) {
		s.trackers[key] = restoreTracker(c)
	}
}

// checkpoint returns the state of a sorted index. It names only the vertices of the result, so the ID of a deleted
// vertex disappears from it. It saves the peaks, because the window can advance before they are used.
func (t *tracker) checkpoint(pos graph.Position) codec.RankingCheckpoint {
	c := codec.RankingCheckpoint{Position: pos, Since: t.src.since, First: t.first}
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
	return c
}

func restoreTracker(c codec.RankingCheckpoint) *tracker {
	t := &tracker{first: c.First, src: viewSource{since: c.Since}}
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
	return t
}
