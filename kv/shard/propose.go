package shard

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/override"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
)

// openTermRetryDelay is how long a new leader waits to retry if it fails to commit its first entry.
const openTermRetryDelay = 20 * time.Millisecond

// proposer moves commands from the queue into the Raft log. Its run goroutine tracks leadership. It
// also has up to Limits.MaxInflight workers. Each worker builds one log entry from the queued
// commands, waits until the entry is applied, and returns the results to the callers.
type proposer struct {
	shard uint32
	raft  func() *override.Raft // returns the current instance
	queue *queue
	fsm   *fsm
	log   *raftlog.Log
	clock Clock

	confirmClock func() bool
	rewind       atomic.Bool // the next entry sets the log time back

	notify chan bool     // leadership changes from Raft
	yield  chan struct{} // signals that Raft is blocked in a stalled write
	opened chan openTermResult
	stop   chan struct{}

	// lock is a semaphore that guards the fields below. A worker holds it from taking commands until
	// Raft has accepted them, which keeps them in order.
	lock       chan struct{}
	leadership uint64       // incremented on each leadership change
	isLeader   bool         // whether Raft last reported this replica as the leader
	termClock  *leaderClock // set when the leader proposes the term's first entry
	retry      *time.Timer  // schedules another attempt to commit the term's first entry

	// Both terms are 0 until the leader has applied the first entry of its term. They are written by
	// run and read concurrently. They differ only while the state machine is notified of the leadership.
	servingTerm atomic.Uint64 // term in which proposals and linearizable reads are accepted
	openTerm    atomic.Uint64 // term in which the replica reports itself as the leader

	inflight []atomic.Pointer[inflightEntry] // the current entry of each worker
	workers  atomic.Int64                    // number of workers that have been started
	awaiting sync.WaitGroup
	futures  atomic.Int64 // number of Raft futures being awaited
	closing  atomic.Bool  // the replica is stopping, so it must not start a term

	entriesProposed, commandsProposed atomic.Uint64
	latency                           latencyRecorder
}

// openTermResult is the outcome of proposing a new leader's first entry.
type openTermResult struct {
	leadership uint64
	term       uint64
	now        int64
	err        error
}

// inflightEntry is a log entry that has no result yet. The goroutine that removes it from
// proposer.inflight must complete its proposals.
type inflightEntry struct {
	proposals []*Proposal
	omitted   []bool // omitted[i] is true if proposal i added no command to the entry; nil if all added one
}

// buildCommands returns the commands of the entry's proposals, and records which proposals have none. tick reports
// whether a proposal is from Shard.Tick, which needs a log entry even if there are no commands.
func (e *inflightEntry) buildCommands() (commands [][]byte, tick bool) {
	commands = make([][]byte, 0, len(e.proposals))
	for i, p := range e.proposals {
		cmd := p.cmd
		if p.deferred != nil {
			cmd = p.deferred.Build()
		}
		if cmd != nil {
			commands = append(commands, cmd)
			continue
		}

		if e.omitted == nil {
			e.omitted = make([]bool, len(e.proposals))
		}
		e.omitted[i] = true
		if p.deferred == nil {
			tick = true
		}
	}
	return commands, tick
}

func (p *proposer) run() {
	p.retry = time.NewTimer(time.Hour)
	p.retry.Stop()
	defer p.retry.Stop()

	p.ensureSpareWorker(0)
	for {
		select {
		case leading := <-p.notify:
			if leading {
				p.locked(p.becomeLeader)
			} else {
				p.locked(p.stepDown)
			}
		case <-p.yield:
			p.suspendTerm()
		case result := <-p.opened:
			p.locked(func() { p.handleOpenTerm(result) })
		case <-p.retry.C:
			if p.isLeader && p.openTerm.Load() == 0 { // Only this goroutine changes these fields.
				p.locked(p.becomeLeader)
			}
		case <-p.stop:
			p.locked(p.stepDown)
			return
		}
	}
}

func (p *proposer) locked(do func()) {
	p.lock <- struct{}{}
	do()
	<-p.lock
}

// becomeLeader handles this replica's election. The term opens only once the node's clock is confirmed,
// because a wrong timestamp would stay in the log.
func (p *proposer) becomeLeader() {
	if p.openTerm.Load() != 0 {
		p.stepDown() // The queue must be closed while there is no term clock.
	}

	// The new number makes handleOpenTerm ignore the results of earlier attempts.
	p.leadership++
	p.isLeader = true
	p.termClock = nil

	if !p.confirmClock() {
		p.retry.Reset(openTermRetryDelay)
		return
	}
	p.proposeOpenTerm()
}

// proposeOpenTerm proposes a new leader's first command entry, which is empty. Until that entry is
// applied, the state may lack acknowledged writes from earlier terms.
func (p *proposer) proposeOpenTerm() {
	// Raft never completes an entry that is in flight when it shuts down. Count the entry before
	// checking closing, so that either Shard.drain waits for it or it is not proposed.
	p.futures.Add(1)
	defer p.futures.Add(-1)
	if p.closing.Load() {
		return
	}

	p.termClock = newLeaderClock(p.clock)
	wall, _ := p.termClock.timestamp()

	// Leave logEntry's term field unset. The new leader does not know its term for certain yet, and
	// the FSM does not need the field for a term's first entry.
	data := logEntry{kind: kindOpenTerm, wall: wall}.encode()

	// Wait on another goroutine, because run must keep handling changes of leadership while the entry commits.
	leadership := p.leadership
	future := p.apply(data)
	p.awaiting.Go(func() {
		r, err := p.await(future)
		result := openTermResult{leadership: leadership, term: r.term, now: r.now, err: err}
		select {
		case p.opened <- result:
		case <-p.stop:
		}
	})
}

func (p *proposer) handleOpenTerm(result openTermResult) {
	// A result from an earlier leadership proves nothing, because another leader may have committed entries since.
	if result.leadership != p.leadership || p.termClock == nil {
		return
	}

	// Raft can reject the entry without ending the leadership, for example during a transfer that then fails. No
	// notification would follow, so only the timer can start another attempt.
	if result.err != nil {
		p.retry.Reset(openTermRetryDelay)
		return
	}

	// The previous leader's clock may have been ahead. The log time would then stand still until this clock
	// had caught up.
	p.termClock.advanceTo(result.now)

	// Callers learn of the leadership from the state machine or from openTerm, so requests must be accepted
	// before either changes. The workers need p.lock, so no command is applied before SetLeader returns.
	p.servingTerm.Store(result.term)
	p.queue.open()
	p.fsm.setLeader(true)
	p.openTerm.Store(result.term)
}

func (p *proposer) stepDown() {
	p.leadership++
	p.isLeader = false
	p.termClock = nil
	p.closeTerm()
}

// errStalled is the reason why a leader with a stalled disk gives up on its proposals.
var errStalled = errors.New("the disk of the leader is stalled")

// suspendTerm makes a leader act as a follower while Raft is blocked in a stalled write, because Raft would report
// the loss of its leadership only afterward. suspendTerm must not take p.lock, whose holder may be waiting for Raft.
func (p *proposer) suspendTerm() {
	if p.openTerm.Load() == 0 {
		return
	}

	p.closeTerm()
	p.abandon(errStalled)

	// This attempt waits for the write. It opens the term again if no other replica has been elected by then.
	p.retry.Reset(openTermRetryDelay)
}

// closeTerm stops serving requests as the leader.
func (p *proposer) closeTerm() {
	p.openTerm.Store(0)
	p.servingTerm.Store(0)

	// Queued commands have not reached the log, so their callers can safely retry them on the next leader.
	p.queue.close(kv.ErrNotLeader)
	p.fsm.setLeader(false)
}

// ensureSpareWorker starts another worker if all are busy. Most shards never need more than a few.
func (p *proposer) ensureSpareWorker(busy int) {
	if busy < len(p.inflight) && p.workers.CompareAndSwap(int64(busy), int64(busy)+1) {
		p.awaiting.Go(func() { p.work(&p.inflight[busy]) })
	}
}

// work proposes log entries, one at a time, until the queue is closed permanently. current holds the worker's
// entry while it is in flight.
func (p *proposer) work(current *atomic.Pointer[inflightEntry]) {
	previous := noEntry
	for {
		id, inflight := p.queue.nextEntry(previous)
		if id == noEntry {
			return
		}

		p.ensureSpareWorker(inflight)
		p.awaitBatch()
		p.replicateBatch(current)
		previous = id
	}
}

// awaitBatch reserves a place in the next sync of the node's log store. It leaves commands queued while the
// store is syncing, so that all commands that arrive during a sync share one entry.
//
// That wait, queue.gather and the schedule all make entries fuller, so measure them together.
func (p *proposer) awaitBatch() {
	if synced := p.log.Reserve(); synced != nil {
		select {
		case <-synced:
		case <-p.stop:
		}
	}

	p.queue.gather(MaxEntryCommands)
}

// replicateBatch proposes the queued commands as one entry, waits until it is applied, and delivers the results.
func (p *proposer) replicateBatch(current *atomic.Pointer[inflightEntry]) {
	results, err := p.replicate(current)

	// The entry is gone if abandon has already failed its proposals.
	if entry := current.Swap(nil); entry != nil {
		p.complete(entry, results, proposalError(err))
	}
}

// replicate moves the queued proposals to current, and returns the results of their commands.
func (p *proposer) replicate(current *atomic.Pointer[inflightEntry]) ([]any, error) {
	// The lock keeps the commands in order until Raft has them. It is not held during the wait, so that other
	// workers can send further entries while this one is being replicated.
	start := time.Now()
	p.lock <- struct{}{}
	future := p.send(current)
	<-p.lock

	// Storing an entry ends the reservation that awaitBatch made. If none is stored, the reservation must be
	// canceled, or it would delay the next sync for all shards of the node.
	if future == nil {
		p.log.CancelReservation()
		return nil, nil
	}

	result, err := p.await(future)
	p.latency.add(time.Since(start))
	if err != nil {
		p.log.CancelReservation() // Raft may have rejected the entry without storing it.
		return nil, err
	}

	// The schedule paces later entries by the time that a commit takes, so it must not learn from failures.
	hasFollowers := len(p.raft().GetConfiguration().Configuration().Servers) > 1
	p.queue.onApplied(start, hasFollowers)
	return result.results, nil
}

// send moves proposals from the queue to current and passes their commands to Raft. It returns nil
// if no log entry is needed. The caller must hold p.lock.
func (p *proposer) send(current *atomic.Pointer[inflightEntry]) raft.ApplyFuture {
	batch := &inflightEntry{proposals: p.queue.take(nil, MaxEntryCommands, targetEntryBytes)}
	e := logEntry{kind: kindTick, term: p.servingTerm.Load()}
	commands, tick := batch.buildCommands()
	current.Store(batch)

	// This is also the case if the node is not an active leader, because the queue is then empty.
	if len(commands) == 0 && !tick {
		return nil
	}

	e.commands = commands
	if len(commands) > 0 {
		e.kind = kindCommands
	}
	if p.rewind.Swap(false) {
		e.kind = kindRewind
		p.termClock.rewind()
	}

	// The time is part of the entry, so that all replicas apply the commands with the same one.
	e.wall, e.inTerm = p.termClock.timestamp()

	p.entriesProposed.Add(1)
	p.commandsProposed.Add(uint64(len(e.commands)))
	return p.apply(e.encode())
}

// apply passes an encoded entry to Raft. The caller must pass the future to await.
func (p *proposer) apply(data []byte) raft.ApplyFuture {
	future := p.raft().ApplyLog(newCommandEntry(data, p.fsm.AppliedIndex()), 0)
	p.futures.Add(1)
	return future
}

// await returns the result of an entry.
func (p *proposer) await(future raft.ApplyFuture) (applyResult, error) {
	defer p.futures.Add(-1)
	if err := future.Error(); err != nil {
		return applyResult{}, err
	}

	// Raft considers the entry a success even if the state machine has failed to apply it.
	r, _ := future.Response().(applyResult)
	return r, r.err
}

// complete delivers the results of an entry to its proposals.
func (p *proposer) complete(f *inflightEntry, results []any, err error) {
	p.queue.release(f.proposals)
	if err != nil {
		err = fmt.Errorf("shard %v: %w", kv.ShardName(p.shard), err)
		for _, c := range f.proposals {
			c.complete(nil, err)
		}
		return
	}

	// There is one result for each command, and a proposal may have added none.
	for i, c := range f.proposals {
		if f.omitted != nil && f.omitted[i] {
			c.complete(nil, nil)
			continue
		}
		c.complete(results[0], nil)
		results = results[1:]
	}
}

// abandon fails all in-flight proposals with kv.ErrOutcomeUnknown.
func (p *proposer) abandon(reason error) {
	for i := range p.inflight {
		if f := p.inflight[i].Swap(nil); f != nil {
			p.complete(f, nil, fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, reason))
		}
	}
}

// Propose replicates cmd, which has 1 to MaxCommandBytes bytes, and returns the state machine's
// result once the write is visible to local readers. Concurrent commands share log entries. The
// caller must not modify cmd during the call. If the error is kv.ErrOutcomeUnknown, cmd may still
// be in use and must never be modified.
//
// See Proposal.Wait for the errors returned if ctx ends first.
func (s *Shard) Propose(ctx context.Context, cmd []byte) (any, error) {
	p, err := s.Submit(ctx, cmd, Client)
	if err != nil {
		return nil, err
	}
	return p.Wait(ctx)
}

// ProposeAsync is like Propose but never blocks. Commands are applied in the order in which they
// were proposed. A failed command does not cancel later ones. The caller must not modify cmd
// afterward.
func (s *Shard) ProposeAsync(cmd []byte, class Class) (*Proposal, error) {
	return s.Submit(context.Background(), cmd, class)
}

// Submit is like ProposeAsync, but takes a context. If ctx ends before the command is put into a
// log entry, the command is dropped and its result is the error of ctx, even if nobody calls Wait.
func (s *Shard) Submit(ctx context.Context, cmd []byte, class Class) (*Proposal, error) {
	if len(cmd) == 0 || len(cmd) > MaxCommandBytes {
		return nil, fmt.Errorf("shard %v: %w: got %d bytes, must be 1 to %d",
			kv.ShardName(s.id), ErrTooLarge, len(cmd), MaxCommandBytes)
	}
	return s.queue.push(ctx, cmd, class)
}

// ProposeDeferred queues a System command that d builds later. The command must have at most
// maxBytes bytes. If ProposeDeferred returns an error, it does not call d.
func (s *Shard) ProposeDeferred(d Deferred, maxBytes int) error {
	if maxBytes < 1 || maxBytes > MaxCommandBytes {
		return fmt.Errorf("shard %v: %w: got %d bytes, must be 1 to %d",
			kv.ShardName(s.id), ErrTooLarge, maxBytes, MaxCommandBytes)
	}
	_, err := s.queue.add(&Proposal{deferred: d, maxBytes: maxBytes, class: System, ctx: context.Background()})
	return err
}

// Tick replicates an empty entry and waits until it is applied. The entry's timestamp advances the
// shard's replicated clock, which triggers time-based work such as expiry.
//
// Reads call Tick, and repeating it is safe. It therefore returns the error of ctx or kv.ErrNotLeader
// where a proposal would return kv.ErrOutcomeUnknown.
func (s *Shard) Tick(ctx context.Context) error {
	err := s.tick(ctx)
	if !errors.Is(err, kv.ErrOutcomeUnknown) {
		return err
	}

	cause := ctx.Err()
	if cause == nil {
		cause = kv.ErrNotLeader
	}
	return fmt.Errorf("shard %v has not confirmed a tick: %w", kv.ShardName(s.id), cause)
}

func (s *Shard) tick(ctx context.Context) error {
	p, err := s.queue.push(ctx, nil, System)
	if err != nil {
		return err
	}
	_, err = p.Wait(ctx)
	return err
}
