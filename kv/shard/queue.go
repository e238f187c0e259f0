package shard

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/kv"
)

// A queue is congested, and rejects Client proposals, if more than congestedBytes are waiting and
// the oldest proposal has waited for more than congestedDelay. Both conditions are required,
// because a large queue may be just a brief burst, and a long wait may be just one slow disk sync.
const (
	congestedBytes = 512 << 10
	congestedDelay = time.Second
)

// minEntryDelay is the shortest wait for more commands. The timers of an idle process are not more precise.
const minEntryDelay = time.Millisecond

// A queue passes proposals from their callers to the proposer's workers. It is open only while the replica is
// the leader.
//
// A caller adds a proposal with push or add. A worker makes these calls for each log entry:
//
//  1. nextEntry blocks until the schedule allows an entry to start.
//  2. take removes the batch of proposals for the entry.
//  3. onApplied reports the entry's latency, if the entry succeeded.
//  4. release frees the capacity that the batch used.
//
// Raft calls onStored between steps 2 and 3, which allows another worker to start the next entry.
type queue struct {
	shard       uint32
	maxCommands int
	maxBytes    int

	// mu guards the fields below. It also covers the schedule, so that adding a proposal and deciding whether
	// to wake a worker take only one lock.
	mu     sync.Mutex
	closed error       // why proposals are rejected; nil while the queue is open
	items  []*Proposal // oldest first; includes withdrawn proposals until take skips them
	// queued and queuedBytes count the proposals that are not in a log entry yet.
	queued, queuedBytes int
	// pending and pendingBytes count both queued and in-flight proposals.
	pending, pendingBytes int
	rejected              uint64

	schedule schedule
	due      sync.Cond // idle workers wait on it until an entry is due
	signaled bool      // a worker has been woken and has not run yet
	alarm    alarm     // wakes a worker at a start time in the future
}

func newQueue(shard uint32, commands, bytes int) *queue {
	q := &queue{
		shard:       shard,
		maxCommands: commands,
		maxBytes:    bytes,
		closed:      kv.ErrNotLeader,
	}
	q.due.L = &q.mu
	q.alarm.ring = q.onAlarm
	return q
}

// push adds a proposal for cmd.
func (q *queue) push(ctx context.Context, cmd []byte, class Class) (*Proposal, error) {
	return q.add(&Proposal{
		cmd:      cmd,
		maxBytes: len(cmd),
		class:    class,
		ctx:      ctx,
		done:     make(chan struct{}),
	})
}

// add appends p to the queue, unless the queue is closed or has no room for it.
func (q *queue) add(p *Proposal) (*Proposal, error) {
	p.queue = q
	p.queued = time.Now()

	q.mu.Lock()
	defer q.unlockAndSignal()

	err := q.closed
	if err == nil && !q.hasRoom(p) {
		q.rejected++
		err = ErrBusy
	}
	if err != nil {
		return nil, fmt.Errorf("shard %v: %w", kv.ShardName(q.shard), err)
	}

	q.items = append(q.items, p)
	q.queued++
	q.queuedBytes += len(p.cmd)
	q.pending++
	q.pendingBytes += len(p.cmd)
	return p, nil
}

// hasRoom reports whether the limits admit p. An empty queue admits a command of any size. q.mu must be held.
func (q *queue) hasRoom(p *Proposal) bool {
	if p.class != Client || q.pending == 0 {
		return true
	}
	return q.pending < q.maxCommands && q.pendingBytes+len(p.cmd) <= q.maxBytes && !q.congested(p.queued)
}

// congested reports whether the queue exceeds both congestedBytes and congestedDelay. q.mu must be held.
func (q *queue) congested(now time.Time) bool {
	return q.queuedBytes > congestedBytes && now.Sub(q.items[0].queued) > congestedDelay
}

// nextEntry records that the calling worker has finished its previous entry, which is noEntry in its first call.
// It then blocks until the worker should start another. It returns the ID of the new entry, and the number of
// entries in flight including that one. It returns noEntry if the queue is closed permanently.
func (q *queue) nextEntry(previous entryID) (id entryID, inflight int) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if previous != noEntry {
		q.schedule.finish(previous)
	}

	for {
		q.signaled = false
		if q.pollSchedule() {
			break
		}
		if q.closedPermanently() {
			return noEntry, 0
		}
		q.due.Wait()
	}

	q.alarm.stop()
	return q.schedule.start(time.Now())
}

// pollSchedule reports whether an entry is due now. If one is due later, it sets the alarm. q.mu must be held.
func (q *queue) pollSchedule() bool {
	at, ok := q.schedule.nextStart(q.queued, q.queuedBytes)
	if !ok {
		return false
	}
	if at.IsZero() {
		return true
	}

	delay := time.Until(at)
	if delay < minEntryDelay {
		return true
	}
	q.alarm.set(at, delay)
	return false
}

// unlockAndSignal unlocks q.mu. It wakes a worker if an entry is due and no worker has been woken for it yet.
func (q *queue) unlockAndSignal() {
	if q.signaled || !q.pollSchedule() {
		q.mu.Unlock()
		return
	}

	q.signaled = true
	q.mu.Unlock()
	q.due.Signal()
}

func (q *queue) onAlarm() {
	q.mu.Lock()
	q.unlockAndSignal()
}

// gather yields the CPU until the queue stops growing or its length reaches count. This lets callers that
// are already runnable add their commands to an entry that is starting. gather never sleeps, so a lone
// caller is delayed by only one yield. It helps only if a node has many shards.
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

// take moves proposals from the queue to dst, up to the count and byte limits. It takes the first
// proposal even if that exceeds a limit. It drops expired proposals.
func (q *queue) take(dst []*Proposal, count, bytes int) []*Proposal {
	q.mu.Lock()
	defer q.mu.Unlock()

	dst = slices.Grow(dst, min(q.queued, count))
	n := 0
	now := time.Now()
	for _, p := range q.items {
		if err := p.expired(now); err != nil {
			q.withdrawLocked(p, err)
		}

		if !p.taken { // Skip withdrawn proposals.
			if len(dst) > 0 && (len(dst) >= count || bytes < p.maxBytes) {
				break
			}
			bytes -= p.maxBytes
			p.taken = true
			q.queued--
			q.queuedBytes -= len(p.cmd)
			dst = append(dst, p)
		}

		q.items[n] = nil
		n++
	}

	if n == len(q.items) {
		q.items = q.items[:0] // Reuse the array.
	} else {
		q.items = q.items[n:]
	}
	return dst
}

// withdraw fails p with err if it is still queued, and reports whether it did.
func (q *queue) withdraw(p *Proposal, err error) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.withdrawLocked(p, err)
}

func (q *queue) withdrawLocked(p *Proposal, err error) bool {
	if p.taken {
		return false
	}
	p.taken = true
	q.queued--
	q.queuedBytes -= len(p.cmd)
	q.pending--
	q.pendingBytes -= len(p.cmd)
	p.complete(nil, fmt.Errorf("shard %v: the queued command was withdrawn before it was proposed to Raft: %w",
		kv.ShardName(q.shard), err))
	return true
}

// onStored is called after Raft has written n command entries to the local log. They may be from another term
// instead of including the latest entry. That is harmless, because the next entry then only starts a little
// early.
func (q *queue) onStored(n int) {
	q.mu.Lock()
	if n != 0 {
		q.schedule.markStored()
	}
	q.unlockAndSignal()
}

// onApplied is called when an entry that was proposed at start has been applied.
func (q *queue) onApplied(start time.Time, hasFollowers bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.schedule.observeCommit(start, hasFollowers)
}

// release frees the queue capacity used by the proposals of a completed entry.
func (q *queue) release(ps []*Proposal) {
	size := 0
	for _, p := range ps {
		size += len(p.cmd)
	}

	q.mu.Lock()
	q.schedule.observeDemand(q.pending, q.pendingBytes)
	q.pending -= len(ps)
	q.pendingBytes -= size
	q.mu.Unlock()
}

// open starts accepting proposals, unless the queue was closed permanently.
func (q *queue) open() {
	q.mu.Lock()
	if q.closed == kv.ErrNotLeader {
		q.closed = nil
	}
	q.mu.Unlock()
}

// close fails queued and future proposals with the given error. The queue can be reopened only if
// that error is kv.ErrNotLeader.
func (q *queue) close(reason error) {
	q.mu.Lock()
	if !q.closedPermanently() {
		q.closed = reason
	}

	err := fmt.Errorf("shard %v: %w", kv.ShardName(q.shard), q.closed)
	var deferred []*Proposal
	for _, p := range q.items {
		if p.taken {
			continue
		}

		p.taken = true
		q.pending--
		q.pendingBytes -= len(p.cmd)
		if p.deferred == nil {
			p.complete(nil, err)
		} else {
			deferred = append(deferred, p)
		}
	}

	q.items = nil
	q.queued = 0
	q.queuedBytes = 0
	q.mu.Unlock()

	q.due.Broadcast()
	for _, p := range deferred { // Deferred.Done may use the queue, so it must run without q.mu.
		p.complete(nil, err)
	}
}

// closedPermanently reports whether the queue is closed and cannot be reopened. q.mu must be held.
func (q *queue) closedPermanently() bool {
	return q.closed != nil && q.closed != kv.ErrNotLeader
}

// empty reports whether no proposal is queued or in flight.
func (q *queue) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.pending == 0
}

// length returns the number of queued proposals.
func (q *queue) length() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.queued
}

// counts returns the numbers of proposals that are queued, that are queued or in flight, and that were rejected
// with ErrBusy.
func (q *queue) counts() (queued, pending int, rejected uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.queued, q.pending, q.rejected
}

// maxInFlight returns how many entries that are not full may be in flight.
func (q *queue) maxInFlight() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.schedule.inflightLimit()
}

// interval returns the time between the starts of two entries that wait for more commands.
func (q *queue) interval() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.schedule.interval()
}
