// Package retention tracks which Raft log entries the members of a group still need.
//
// A leader learns each member's last index from the responses to its heartbeats. It sends the lowest one, the
// oldest needed index, with its next heartbeats. Followers keep their logs from that index onward, because any of
// them may lead next. A new leader assumes that a member is at that index until the member responds.
//
// Nothing is stored. A replica starts with an oldest needed index of 0, so it keeps what its log holds until it
// learns more. Every such index was right at some time, and members only advance, so an outdated one keeps too
// much but never too little.
package retention

import (
	"math"
	"sync"
)

// maxTransfers is how many snapshots a member may need without catching up before it counts as failed.
// It allows for a restart and a broken connection.
const maxTransfers = 3

// Tracker holds what one replica knows about the progress of the others. The zero value is ready to use.
type Tracker struct {
	mu      sync.Mutex
	needed  uint64             // from the last heartbeat that this replica received
	term    uint64             // the last term in which this replica led
	members map[string]*member // what it learned in that term, by replica ID
}

type member struct {
	// index is the oldest entry that the member needs. That is its last one, because Raft needs the term of
	// that entry to send the next.
	index uint64

	// The remaining fields describe a member that catches up from a snapshot.
	sending   bool   // whether a transfer is in progress
	transfers int    // how many it has needed
	failed    bool   // whether it has needed too many, or entries that have been deleted
	target    uint64 // the last index with which it counts as caught up
}

func (m *member) needsSnapshot() bool { return m.sending || m.transfers > 0 }

// Follow records the oldest needed index from a leader's heartbeat.
func (t *Tracker) Follow(needed uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.needed = needed
}

// membersIn returns what is known about the members in a term. Knowledge from an earlier term is useless, because
// the members have advanced under other leaders since.
func (t *Tracker) membersIn(term uint64) map[string]*member {
	switch {
	case term < t.term:
		return map[string]*member{}
	case term > t.term || t.members == nil:
		t.term = term
		t.members = map[string]*member{}
	}
	return t.members
}

func (t *Tracker) member(term uint64, replica string) *member {
	members := t.membersIn(term)
	if members[replica] == nil {
		members[replica] = new(member)
	}
	return members[replica]
}

// Observe records that the log of a member ends at last, while that of the leader ends at end.
func (t *Tracker) Observe(term uint64, replica string, last, end uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()

	m := t.member(term, replica)
	if m.sending {
		return
	}

	// Under writes, a member never has the newest entry. It has caught up if it lags by less than a heartbeat.
	if last >= m.target {
		m.transfers = 0
		m.failed = false
	}
	m.target = end
	m.index = max(m.index, last)
}

// StartSnapshot records that a member is offered a snapshot at index, and so needs the entries from there on.
// The caller must call end afterward, and say whether the attempt counts toward Failed.
func (t *Tracker) StartSnapshot(term uint64, replica string, index uint64) (end func(counts bool)) {
	t.mu.Lock()
	defer t.mu.Unlock()

	m := t.member(term, replica)
	m.index = index
	m.sending = true
	m.target = math.MaxUint64
	if m.transfers >= maxTransfers {
		m.failed = true
	}

	return func(counts bool) {
		t.mu.Lock()
		defer t.mu.Unlock()

		m.sending = false
		if counts {
			m.transfers++
		}
	}
}

// Failed reports whether snapshots have failed to let a member catch up. It becomes false once the member has.
func (t *Tracker) Failed(term uint64, replica string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	m := t.membersIn(term)[replica]
	return m != nil && m.failed
}

// Reach holds the oldest index that a log can keep for each kind of member.
type Reach struct {
	Replay   uint64 // for a member that is absent or lags
	Snapshot uint64 // for a member that catches up from a snapshot
}

// OldestForFollower returns the oldest index within reach that a follower must keep.
func (t *Tracker) OldestForFollower(reach Reach) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()

	return max(t.needed, reach.Replay)
}

// OldestForLeader returns the oldest index that one of the other members needs, or end if none needs an older one.
// It ignores a member that is out of reach, because that member needs a snapshot in any case.
func (t *Tracker) OldestForLeader(term uint64, others []string, reach Reach, end uint64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()

	needed := end
	members := t.membersIn(term)
	for _, replica := range others {
		switch m := members[replica]; {
		case m == nil: // It may be far ahead of the inherited index, so it is never out of reach.
			needed = min(needed, max(t.needed, reach.Replay))
		case m.index >= reach.Replay, m.needsSnapshot() && m.index >= reach.Snapshot:
			needed = min(needed, m.index)
		case m.needsSnapshot():
			m.failed = true
		}
	}
	return needed
}
