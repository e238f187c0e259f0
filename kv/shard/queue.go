package shard

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/ids"
)

// A queue is congested, and rejects Client proposals, if more than congestedBytes are waiting and
// the oldest proposal has waited for more than congestedDelay. Both conditions are required,
// because a large queue may be just a brief burst, and a long wait may be just one slow disk sync.
const (
	congestedBytes = 512 << 10
	congestedDelay = time.Second
)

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
	cmd    []byte // nil for Shard.Tick
	class  Class
	ctx    context.Context // if it ends while the command is queued, the command is dropped
	queued time.Time
	taken  bool // whether it has left the queue; guarded by queue.mu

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
		return nil, fmt.Errorf("shard %v: %w: %w", ids.Shard(p.queue.shard), kv.ErrOutcomeUnknown, ctx.Err())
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
	p.result, p.err = result, err
	close(p.done)
}

// queue holds the proposals that are not in a log entry yet. It is open only while the replica is
// the leader.
type queue struct {
	shard       uint32
	maxCommands int
	maxBytes    int
	wake        chan struct{} // wakes the proposer

	mu     sync.Mutex
	closed error
	items  []*Proposal
	// pending and pendingBytes count both queued and in-flight proposals.
	pending, pendingBytes int
	queued                int
	queuedBytes           int
	rejected              uint64
	suppressWake          bool // if set, push does not wake the proposer
}

func newQueue(shard uint32, commands, bytes int) *queue {
	return &queue{
		shard: shard, maxCommands: commands, maxBytes: bytes,
		wake: make(chan struct{}, 1), closed: kv.ErrNotLeader,
	}
}

func (q *queue) push(ctx context.Context, cmd []byte, class Class) (*Proposal, error) {
	p := &Proposal{queue: q, cmd: cmd, class: class, ctx: ctx, queued: time.Now(), done: make(chan struct{})}
	q.mu.Lock()
	err := q.closed
	if err == nil && class == Client && q.pending > 0 &&
		(q.pending >= q.maxCommands || q.pendingBytes+len(cmd) > q.maxBytes || q.congested(p.queued)) {
		q.rejected++
		err = ErrBusy
	}
	if err != nil {
		q.mu.Unlock()
		return nil, fmt.Errorf("shard %v: %w", ids.Shard(q.shard), err)
	}
	q.items = append(q.items, p)
	q.queued++
	q.queuedBytes += len(cmd)
	q.pending++
	q.pendingBytes += len(cmd)
	suppressWake := q.suppressWake
	q.mu.Unlock()
	if !suppressWake {
		q.wakeProposer()
	}
	return p, nil
}

// congested reports whether the queue exceeds both congestedBytes and congestedDelay. q.mu must be held.
func (q *queue) congested(now time.Time) bool {
	return q.queuedBytes > congestedBytes && now.Sub(q.items[0].queued) > congestedDelay
}

// setWakeOnPush controls whether adding a proposal to the queue wakes the proposer goroutine.
// Needless wake-ups are worth avoiding, because each costs about as much as processing a command.
func (q *queue) setWakeOnPush(on bool) {
	q.mu.Lock()
	q.suppressWake = !on
	q.mu.Unlock()
}

func (q *queue) wakeProposer() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// take moves proposals from the queue to dst, up to the count and byte limits. It takes the first
// proposal even if that exceeds a limit. It drops expired proposals.
func (q *queue) take(dst []*Proposal, count, bytes int) []*Proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	n, now := 0, time.Now()
	for _, p := range q.items {
		if err := p.expired(now); err != nil {
			q.withdrawLocked(p, err)
		}
		if !p.taken { // Skip withdrawn proposals.
			if len(dst) > 0 && (len(dst) >= count || bytes < len(p.cmd)) {
				break
			}
			bytes -= len(p.cmd)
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
	p.complete(nil, fmt.Errorf("shard %v: the queued command was withdrawn before it was proposed to Raft: %w", ids.Shard(q.shard), err))
	return true
}

// release frees the queue capacity used by completed proposals.
func (q *queue) release(ps []*Proposal) {
	size := 0
	for _, p := range ps {
		size += len(p.cmd)
	}
	q.mu.Lock()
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
	defer q.mu.Unlock()
	if q.closed == nil || q.closed == kv.ErrNotLeader {
		q.closed = reason
	}
	for _, p := range q.items {
		if !p.taken {
			p.taken = true
			q.pending--
			q.pendingBytes -= len(p.cmd)
			p.complete(nil, fmt.Errorf("shard %v: %w", ids.Shard(q.shard), q.closed))
		}
	}
	q.items, q.queued, q.queuedBytes = nil, 0, 0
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

// gather yields the CPU until the queue stops growing or its length reaches count. This lets
// clients whose previous command just completed add their next command to the upcoming log entry.
// gather never sleeps, so a lone client is delayed by only one yield.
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
