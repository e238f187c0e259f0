package shard

import (
	"context"
	"fmt"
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

// Deferred is a command that is encoded only when its log entry is built, so that it can include
// everything that has accumulated by then. Its methods must not block.
type Deferred interface {
	// Build returns the command, or nil if there is nothing to do. It is called at most once per
	// proposal.
	Build() []byte
	// Done is called once per accepted proposal, with the values that Propose would return. result is
	// nil if there was no command. Done may submit further proposals.
	Done(result any, err error)
}

// Class determines whether a proposal is subject to the queue limits.
type Class uint8

const (
	// Client proposals are rejected with ErrBusy if the queue is full or congested.
	Client Class = iota
	// System proposals, such as updates from other shards and background job steps, bypass the queue
	// limits. Callers must limit how many they submit.
	System
)

// Proposal is a pending command, returned by Submit or ProposeAsync.
type Proposal struct {
	queue  *queue
	cmd    []byte // nil for Shard.Tick and for a Deferred
	class  Class
	ctx    context.Context // if it ends while the command is queued, the command is dropped
	queued time.Time
	taken  bool // whether it has left the queue; guarded by queue.mu

	deferred Deferred // if non-nil, it replaces cmd and the fields below
	maxBytes int      // space to leave for the command in a log entry

	done   chan struct{}
	result any // result and err are set before done is closed
	err    error
}

// Done returns a channel that is closed when the result is available.
func (p *Proposal) Done() <-chan struct{} { return p.done }

// Result returns the same values as Propose. It must be called only after Done is closed.
func (p *Proposal) Result() (any, error) { return p.result, p.err }

// Wait waits for the result. If ctx ends while the command is still queued, Wait withdraws the
// command and returns ctx's error. If the command has already been passed to Raft, the error also
// matches kv.ErrOutcomeUnknown.
func (p *Proposal) Wait(ctx context.Context) (any, error) {
	select {
	case <-p.done:
		return p.result, p.err
	case <-ctx.Done():
	}
	if p.queue.withdraw(p, ctx.Err()) {
		return nil, p.err
	}
	select {
	case <-p.done:
		return p.result, p.err
	default:
		return nil, fmt.Errorf("shard %v: %w: %w", kv.ShardName(p.queue.shard), kv.ErrOutcomeUnknown, ctx.Err())
	}
}

// expired returns an error if the proposal's context is done or past its deadline. It checks the
// deadline explicitly, because context timers fire late in an overloaded process.
func (p *Proposal) expired(now time.Time) error {
	if deadline, ok := p.ctx.Deadline(); ok && !now.Before(deadline) {
		return context.DeadlineExceeded
	}
	return p.ctx.Err()
}

func (p *Proposal) complete(result any, err error) {
	if p.deferred != nil {
		p.deferred.Done(result, err)
		return
	}
	p.result = result
	p.err = err
	close(p.done)
}

// queue holds the proposals that are not in a log entry yet. It is open only while the replica is
// the leader.
type queue struct {
	shard       uint32
	maxCommands int
	maxBytes    int

	mu     sync.Mutex
	closed error
	items  []*Proposal
	// pending and pendingBytes count both queued and in-flight proposals.
	pending, pendingBytes int
	queued                int
	queuedBytes           int
	rejected              uint64

	turns turns
}

func newQueue(shard uint32, commands, bytes int) *queue {
	q := &queue{shard: shard, maxCommands: commands, maxBytes: bytes, closed: kv.ErrNotLeader}
	q.turns.ready.L = &q.mu
	return q
}

func (q *queue) push(ctx context.Context, cmd []byte, class Class) (*Proposal, error) {
	return q.add(&Proposal{cmd: cmd, maxBytes: len(cmd), class: class, ctx: ctx, done: make(chan struct{})})
}

func (q *queue) add(p *Proposal) (*Proposal, error) {
	p.queue, p.queued = q, time.Now()

	q.mu.Lock()
	defer q.unlockAndSignal()

	err := q.closed
	if err == nil && p.class == Client && q.pending > 0 &&
		(q.pending >= q.maxCommands || q.pendingBytes+len(p.cmd) > q.maxBytes || q.congested(p.queued)) {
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

// congested reports whether the queue exceeds both congestedBytes and congestedDelay. q.mu must be held.
func (q *queue) congested(now time.Time) bool {
	return q.queuedBytes > congestedBytes && now.Sub(q.items[0].queued) > congestedDelay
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

// release frees the queue capacity used by the proposals of a completed entry.
func (q *queue) release(ps []*Proposal) {
	size := 0
	for _, p := range ps {
		size += len(p.cmd)
	}
	q.mu.Lock()
	q.turns.observeDemand(q.pending, q.pendingBytes)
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
	if q.closed == nil || q.closed == kv.ErrNotLeader {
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

	q.turns.ready.Broadcast()
	for _, p := range deferred { // Deferred.Done may use the queue, so it must run without q.mu.
		p.complete(nil, err)
	}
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
