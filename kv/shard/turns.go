package shard

import (
	"runtime"
	"sync"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/pace"
)

const (
	// An entry is full once it has fullCommands commands or fullBytes bytes. Its fixed cost, which equals
	// that of dozens of commands, then matters too little to wait for more.
	fullCommands = 64
	fullBytes    = 8 << 10
	// minEntryDelay is the shortest wait for more commands. The timers of an idle process are not more precise.
	minEntryDelay = time.Millisecond
	// demandWeight is the weight of the latest entry in the average demand.
	demandWeight = 0.25
	// demandShare is the part of the demand in bytes that an entry waits for. The sizes of commands vary, so
	// all callers together often submit less than their average.
	demandShare = 0.8
)

// entryCost classifies the fixed cost of a shard's entries.
type entryCost uint8

const (
	// localCost is that of a shard without followers. It is too low to wait for, and has no network delay.
	localCost entryCost = iota
	// sharedCost is that of a shard on a node with other busy shards. Their entries share syncs and packets,
	// and separate waits would break up those batches.
	sharedCost
	// fullCost is that of a shard whose entries each take their own syncs and packets.
	fullCost
)

// turns is the part of a queue that decides when to start a log entry. The proposer's workers take turns
// building entries, and a turn lasts until its entry is in the local log. queue.mu guards all fields.
type turns struct {
	ready     sync.Cond
	last      uint64 // the number of the latest turn
	lastStart time.Time
	active    bool // the latest turn has not ended
	signaled  bool // a worker has been woken and has not run yet
	inflight  int  // entries that were started and have no result yet

	gauge pace.Gauge
	cost  entryCost // of the latest entry
	// The demand is the average of what was queued or in flight when recent entries completed. It estimates
	// what the current callers can submit before they all wait for a result.
	demandCommands, demandBytes float64

	timer   *time.Timer // wakes a worker at timerAt; nil until it is first needed
	timerAt time.Time
}

func (t *turns) observeDemand(commands, bytes int) {
	t.demandCommands += demandWeight * (float64(commands) - t.demandCommands)
	t.demandBytes += demandWeight * (float64(bytes) - t.demandBytes)
}

// nextStart returns when to start an entry for the queued commands. The zero time means at once. ok is
// false if an entry in flight must make progress first.
//
// Entries start one pace.Gauge.Interval apart. The interval is longer than a commit if CPU is short, which
// makes entries fuller. It is a fraction of a commit if the network is slow, which puts several in flight.
// An entry starts sooner only if waiting would save little: it is full, it is cheap, or it holds the demand.
// The entry of a lone caller always holds the demand.
func (t *turns) nextStart(commands, bytes int) (at time.Time, ok bool) {
	if t.active || commands == 0 {
		return time.Time{}, false
	}
	window := t.gauge.Window()
	if commands >= fullCommands || bytes >= fullBytes {
		// One entry beyond the window can be synced while the oldest one is applied.
		return time.Time{}, t.inflight <= window
	}
	holdsDemand := commands >= int(t.demandCommands) || bytes >= int(demandShare*t.demandBytes)
	waitingPays := t.cost == fullCost && !holdsDemand
	if !waitingPays && t.inflight == 0 {
		return time.Time{}, true
	}
	return t.lastStart.Add(t.gauge.Interval()), t.inflight < window
}

// pollEntry reports whether a worker should start a log entry now. If the entry is due later, it sets the
// timer. q.mu must be held.
func (q *queue) pollEntry() bool {
	t := &q.turns
	at, ok := t.nextStart(q.queued, q.queuedBytes)
	if !ok || at.IsZero() {
		return ok
	}
	delay := time.Until(at)
	switch {
	case delay < minEntryDelay:
		return true
	case t.timer == nil:
		t.timer = time.AfterFunc(delay, q.onTimer)
	case !at.Equal(t.timerAt):
		t.timer.Reset(delay)
	}
	t.timerAt = at
	return false
}

func (q *queue) onTimer() {
	q.mu.Lock()
	q.unlockAndSignal()
}

// unlockAndSignal unlocks q.mu and wakes a worker if one is needed.
func (q *queue) unlockAndSignal() {
	t := &q.turns
	signal := !t.signaled && q.pollEntry()
	t.signaled = t.signaled || signal
	q.mu.Unlock()
	if signal {
		t.ready.Signal()
	}
}

// nextTurn waits until the calling worker should build a log entry. It returns a number that identifies
// the turn, and the number of entries in flight including the new one. The turn is 0 if the queue is closed
// permanently. finished is the worker's previous turn, or 0 for its first call.
func (q *queue) nextTurn(finished uint64) (turn uint64, inflight int) {
	q.mu.Lock()
	defer q.mu.Unlock()

	t := &q.turns
	if finished != 0 {
		t.inflight--
		// End the worker's previous turn if onStored has not, because its entry never reached the log.
		t.active = t.active && finished != t.last
	}

	for t.signaled = false; !q.pollEntry(); t.signaled = false {
		if q.closed != nil && q.closed != kv.ErrNotLeader {
			return 0, 0
		}
		t.ready.Wait()
	}

	if !t.timerAt.IsZero() {
		t.timer.Stop()
		t.timerAt = time.Time{}
	}

	t.active = true
	t.lastStart = time.Now()
	t.inflight++
	t.last++
	return t.last, t.inflight
}

// onStored is called after Raft has written n command entries to the local log. It ends the current
// turn, so that another worker can build an entry. The stored entries may be from another term
// instead of the current turn. That is harmless, because the next entry then only starts a little
// early.
func (q *queue) onStored(n int) {
	q.mu.Lock()
	q.turns.active = q.turns.active && n == 0
	q.unlockAndSignal()
}

// onApplied is called when an entry that was proposed at start has been applied.
func (q *queue) onApplied(start time.Time, cost entryCost) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.turns.cost = cost
	if cost == localCost {
		q.turns.gauge = pace.Gauge{}
		return
	}
	q.turns.gauge.Observe(start, time.Now())
}

// window returns how many entries that are not full may be in flight.
func (q *queue) window() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.turns.gauge.Window()
}

// interval returns the time between the starts of two entries that wait for more commands.
func (q *queue) interval() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.turns.gauge.Interval()
}

// gather yields the CPU until the queue stops growing or its length reaches count. This lets callers that
// are already runnable add their commands to an entry that is starting. gather never sleeps, so a lone
// caller is delayed by only one yield. It added 11% to the throughput of likes with 12 shards, and
// nothing with one.
func (q *queue) gather(count int) {
	for last := 0; ; {
		n := q.length()
		if n == last || n >= count {
			return
		}
		last = n
		runtime.Gosched()
	}
}
