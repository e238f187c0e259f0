package cache

import (
	"cmp"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/timeline"
)

// maxRounds is the number of rounds that are kept of a shard. It exceeds roundsPerBound, so a round is normally dropped
// only after it has become too old to use.
const maxRounds = 8

// A Moment is a time on the monotonic clock of a LogFollower. Its zero value is long ago.
type Moment time.Duration

// A Round states where a range of slots was in its change log. It is immutable.
//
// All cached data is judged by one rule: it may serve a read if it includes the changes of a round that began within
// the staleness bound, and that has reached the read's token.
type Round struct {
	First, Last graph.Slot
	// Through covers all writes that were acknowledged before the round began.
	Through graph.Position
	History timeline.History // of the shard when the round began

	began Moment
	// lastChanges holds a position for each slot, after which the slot has no change up to Through.
	lastChanges []graph.Position
}

func (r *Round) lastChange(slot graph.Slot) graph.Position { return r.lastChanges[slot-r.First] }

// A roundList holds the last rounds of a shard. It is immutable, so readers take no lock.
type roundList struct {
	rounds   []*Round // oldest first
	observed *Round   // the newest round that the observer has completed, or nil
}

// publish makes a round visible to the reads of its slots. It is called again once the observer has completed it.
func (f *LogFollower) publish(round *Round, isObserved bool) {
	f.publishMu.Lock()
	defer f.publishMu.Unlock()

	// The slots of a shard share a list, unless the round began before a split and ends after one of its halves.
	var old, next *roundList
	for slot := round.First; slot <= round.Last; slot++ {
		if list := f.lists[slot].Load(); list != old {
			old, next = list, list.with(round, isObserved)
		}
		f.lists[slot].Store(next)
	}
}

// with returns a list that also has the given round. Rounds can end in any order.
func (l *roundList) with(round *Round, isObserved bool) *roundList {
	if isObserved && l.observed != nil && l.observed.began > round.began {
		return l
	}
	if isObserved {
		return &roundList{rounds: l.rounds, observed: round}
	}

	rounds := append(slices.Clone(l.rounds), round)
	slices.SortStableFunc(rounds, func(a, b *Round) int { return cmp.Compare(a.began, b.began) })
	return &roundList{rounds: rounds[max(len(rounds)-maxRounds, 0):], observed: l.observed}
}

// Now returns the current time. One result serves all rows of a read.
func (f *LogFollower) Now() Moment { return Moment(time.Since(f.epoch)) }

// IsFresh reports whether a round, which may be nil, began within the staleness bound.
func (f *LogFollower) IsFresh(round *Round, now Moment) bool {
	return round != nil && now-round.began <= Moment(f.bound)
}

// ObservedRound returns the newest round of a slot that the observer has completed, or nil. It may be of any age.
func (f *LogFollower) ObservedRound(slot graph.Slot) *Round { return f.lists[slot].Load().observed }

// freshRounds returns the rounds of a slot that began within the staleness bound, oldest first.
func (f *LogFollower) freshRounds(slot graph.Slot, now Moment) []*Round {
	rounds := f.lists[slot].Load().rounds
	for len(rounds) > 0 && !f.IsFresh(rounds[0], now) {
		rounds = rounds[1:]
	}
	return rounds
}

// minPosition returns the position that the entry for k must have reached to satisfy the staleness bound and a token.
// It returns false if no entry can. It uses the oldest round that qualifies, because Redis lags behind the log.
func (f *LogFollower) minPosition(k *Key, required *graph.Requirement, now Moment) (graph.Position, bool) {
	// An entry has only a position, so it cannot prove that a pending inverse edge has arrived.
	rounds := f.freshRounds(k.Slot, now)
	at, ok := lastChangeBefore(rounds, k.Slot, required.Floor)
	if !ok || !required.IsPositional() {
		return 0, false
	}

	// A token's position may be that of the whole shard when an entry was loaded. Other entries of the slot stay behind
	// that position, although they miss no change.
	if seen := required.Position; seen > at {
		if last, known := lastChangeBefore(rounds, k.Slot, seen); known {
			seen = min(seen, last)
		}
		at = max(at, seen)
	}

	// Most changes of a slot concern other vertices. If the change log shows that this vertex has not changed since an
	// earlier position, an entry from that position is still current.
	if since, through := f.unchanged(k); at <= through {
		at = min(at, since)
	}
	return at, true
}

// lastChangeBefore returns the slot's last change in the oldest round in which the whole shard had reached floor.
// Entries are compared with this result, because a current entry of a rarely written slot can be far behind floor.
func lastChangeBefore(rounds []*Round, slot graph.Slot, floor graph.Position) (graph.Position, bool) {
	for _, round := range rounds {
		if round.Through >= floor {
			return round.lastChange(slot), true
		}
	}
	return 0, false
}

// maxStaleness returns an upper bound on the staleness of an entry at the given position. That is the age of the newest
// round whose changes the entry includes.
func (f *LogFollower) maxStaleness(slot graph.Slot, at graph.Position) time.Duration {
	now := f.Now()
	for _, round := range slices.Backward(f.freshRounds(slot, now)) {
		if at >= round.lastChange(slot) {
			return time.Duration(now - round.began)
		}
	}
	return f.bound
}
