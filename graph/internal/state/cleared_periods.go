package state

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// A clear with a lower bound must not defeat older writes, so it cannot use the tombstone of the list. It remembers
// its period instead. A late add in that period has the effect that it would have had before the clear: it
// replaces an older version of its edge, and is then deleted.

// maxClearedPeriods limits the periods that a list remembers. A further clear displaces the oldest.
const maxClearedPeriods = 8

type clearedPeriod struct {
	since, until int64
	expireAt     int64
}

// clearedPeriods returns the periods that l remembers, most recent first.
func (ew *edgeWriter) clearedPeriods(l graph.ListKey) (periods []clearedPeriod, _ error) {
	for i := range maxClearedPeriods {
		sinceRef, untilRef := codec.PeriodTombstoneRefs(l, i)
		since, err := ew.counters.state.Get(sinceRef, ew.meta.clock.Now)
		if err != nil {
			return nil, err
		}
		if !since.Exists {
			break
		}

		until, err := ew.counters.state.Get(untilRef, ew.meta.clock.Now)
		if err != nil {
			return nil, err
		}
		periods = append(periods, clearedPeriod{since: since.Value, until: until.Value, expireAt: since.ExpireAt})
	}
	return periods, nil
}

func (ew *edgeWriter) isInClearedPeriod(l graph.ListKey, time int64) (bool, error) {
	periods, err := ew.clearedPeriods(l)
	return slices.ContainsFunc(periods, func(p clearedPeriod) bool {
		return p.since <= time && time < p.until && !ew.meta.isFromWrongClock(p.until)
	}), err
}

// rememberPeriod adds a period to those of l, if the edge type needs tombstones.
func (ew *edgeWriter) rememberPeriod(def *graph.EdgeTypeDef, l graph.ListKey, added clearedPeriod) error {
	if def.ConflictWindow == 0 {
		return nil
	}
	periods, err := ew.clearedPeriods(l)
	if err != nil {
		return err
	}

	added.expireAt = ew.meta.clock.Now + (def.ConflictWindow + listTombstoneMargin).Microseconds() + 1
	if len(periods) > 0 {
		// A read stops at the first missing period, so none may expire before an older one.
		added.expireAt = max(added.expireAt, periods[0].expireAt)

		if periods[0].since == added.since { // A repeated clear displaces nothing.
			added.until = max(added.until, periods[0].until)
			periods = periods[1:]
		}
	}
	periods = slices.Insert(periods, 0, added)

	for i, p := range periods[:min(len(periods), maxClearedPeriods)] {
		since, until := codec.PeriodTombstoneRefs(l, i)
		if err := ew.counters.putState(since, p.since, p.expireAt); err != nil {
			return err
		}
		if err := ew.counters.putState(until, p.until, p.expireAt); err != nil {
			return err
		}
	}
	return nil
}
