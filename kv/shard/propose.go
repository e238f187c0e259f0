package shard

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/ids"
	"github.com/lianadb/liana/kv/shard/internal/override"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
)

// openTermRetryDelay is how long a new leader waits to retry if it fails to commit its first entry.
const openTermRetryDelay = 20 * time.Millisecond

// minPipelinedCommands is how many commands must be queued before the leader proposes a log entry
// while another is still in flight. It applies only to groups with several replicas. Smaller
// entries are wasteful, because the fixed cost of an entry equals the cost of dozens of commands.
const minPipelinedCommands = 64

// proposer moves commands from the queue into the Raft log. Its run goroutine tracks leadership and
// builds entries. A short-lived goroutine per entry waits for the result.
type proposer struct {
	shard     uint32
	limits    Limits
	raft      func() *override.Raft // returns the current instance
	queue     *queue
	fsm       *fsm
	committer *raftlog.Committer
	clock     Clock
	wake      func() // queue.wakeProposer, bound once to avoid an allocation per entry

	sampleClocks func() (int64, error)

	notify   chan bool // leadership changes from Raft
	samples  chan clockSample
	opened   chan openTermResult
	finished chan *inflightEntry
	stop     chan struct{}

	// These fields are owned by the run goroutine.
	epoch       uint64       // incremented on each leadership change
	isLeader    bool         // whether Raft last reported this replica as the leader
	termClock   *leaderClock // set when the leader proposes the term's first entry
	open        bool         // whether the term's first entry has been applied
	currentTerm uint64       // the Raft term; valid once its first entry has been applied
	numInflight int
	storing     []*inflightEntry // in-flight entries that are not in the local log yet, oldest first
	retry       *time.Timer      // schedules another attempt to commit the term's first entry
	scratch     []*Proposal
	awaitedSync uint64 // log sync that is delaying the next entry; see ShouldWait

	stored   atomic.Int64  // entries appended to the log since run last checked
	openTerm atomic.Uint64 // term in which proposals are accepted, or 0; read concurrently

	inflight inflightSet
	awaiting sync.WaitGroup
	futures  atomic.Int64 // number of Raft futures being awaited

	entriesProposed, commandsProposed atomic.Uint64
	latency                           latencyRecorder
}

// openTermResult is the outcome of proposing a new leader's first entry.
type openTermResult struct {
	epoch uint64
	term  uint64
	now   int64
	err   error
}

// inflightEntry is a log entry that was passed to Raft and has no result yet.
type inflightEntry struct{ proposals []*Proposal }

// inflightSet holds the in-flight entries. The goroutine that removes an entry must complete its
// proposals.
type inflightSet struct {
	mu  sync.Mutex
	set map[*inflightEntry]struct{}
}

func (f *inflightSet) add(e *inflightEntry) {
	f.mu.Lock()
	if f.set == nil {
		f.set = make(map[*inflightEntry]struct{})
	}
	f.set[e] = struct{}{}
	f.mu.Unlock()
}

func (f *inflightSet) remove(e *inflightEntry) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, ok := f.set[e]
	delete(f.set, e)
	return ok
}

func (f *inflightSet) removeAll() []*inflightEntry {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []*inflightEntry
	for e := range f.set {
		all = append(all, e)
	}
	clear(f.set)
	return all
}

func (p *proposer) run() {
	p.retry = time.NewTimer(time.Hour)
	p.retry.Stop()
	defer p.retry.Stop()
	for {
		select {
		case leading := <-p.notify:
			if leading {
				p.becomeLeader()
			} else {
				p.stepDown()
			}
		case sample := <-p.samples:
			p.handleClockSample(sample)
		case result := <-p.opened:
			p.handleOpenTerm(result)
		case <-p.retry.C:
			if p.isLeader && !p.open {
				p.becomeLeader()
			}
		case <-p.queue.wake:
		case f := <-p.finished:
			p.numInflight--
			p.storing = slices.DeleteFunc(p.storing, func(s *inflightEntry) bool { return s == f })
		case <-p.stop:
			p.stepDown()
			return
		}
		if n := int(p.stored.Swap(0)); n > 0 {
			p.storing = slices.Delete(p.storing, 0, min(n, len(p.storing)))
		}
		p.dispatch()
	}
}

// onStored is called by Raft's main goroutine after it has written n command entries to the local
// log. n may include entries proposed in another term. That overcount is harmless: at worst, the
// next entry is proposed a little early.
func (p *proposer) onStored(n int) {
	p.stored.Add(int64(n))
	p.queue.wakeProposer()
}

// becomeLeader handles this replica's election. It starts querying the voters' clocks, because the
// timestamp of the term's first log entry depends on them.
func (p *proposer) becomeLeader() {
	p.epoch++
	p.isLeader, p.open, p.termClock = true, false, nil
	p.startClockSample()
}

func (p *proposer) startClockSample() {
	sample := clockSample{epoch: p.epoch}
	p.awaiting.Go(func() {
		sample.offset, sample.err = p.sampleClocks()
		select {
		case p.samples <- sample:
		case <-p.stop:
		}
	})
}

// handleClockSample uses a sample of the voters' clocks to timestamp and propose the term's first
// entry. If that entry was already proposed, it adjusts the leader's clock instead.
func (p *proposer) handleClockSample(sample clockSample) {
	switch {
	case sample.epoch != p.epoch || !p.isLeader:
	case sample.err != nil && p.termClock == nil:
		p.retry.Reset(openTermRetryDelay)
	case sample.err != nil: // Ignore the failure. The clocks are sampled again in a minute.
	case p.termClock != nil:
		p.termClock.observe(sample.offset)
	default:
		p.proposeOpenTerm(sample.offset)
	}
}

// proposeOpenTerm proposes a new leader's first command entry, which is empty. Until that entry is
// applied, the state may lack acknowledged writes from earlier terms.
func (p *proposer) proposeOpenTerm(offset int64) {
	p.termClock = newLeaderClock(p.clock, offset)
	wall, _ := p.termClock.timestamp()
	// Leave logEntry's term field unset. The new leader does not know its term for certain yet, and
	// the FSM does not need the field for a term's first entry.
	data := logEntry{kind: kindOpenTerm, wall: wall}.encode()
	epoch, future := p.epoch, p.raft().Apply(data, 0)
	p.await(future, func(r applyResult, err error) {
		result := openTermResult{epoch: epoch, term: r.term, now: r.now, err: err}
		select {
		case p.opened <- result:
		case <-p.stop:
		}
	})
}

func (p *proposer) handleOpenTerm(result openTermResult) {
	if result.epoch != p.epoch || p.termClock == nil {
		return
	}
	if result.err != nil {
		p.retry.Reset(openTermRetryDelay)
		return
	}
	p.termClock.advanceTo(result.now)
	p.open, p.currentTerm = true, result.term
	p.fsm.setLeader(true)
	p.queue.open()
	p.openTerm.Store(result.term) // Set openTerm last, as it signals that the queue accepts proposals.
}

func (p *proposer) stepDown() {
	p.epoch++
	p.isLeader, p.termClock, p.open = false, nil, false
	p.openTerm.Store(0)
	p.queue.close(kv.ErrNotLeader)
	p.fsm.setLeader(false)
}

// dispatch batches queued commands into a log entry and proposes it. It leaves the commands queued
// if too many entries are in flight or the node's log store is syncing to disk. Commands that
// arrive during a sync thus share one entry.
func (p *proposer) dispatch() {
	p.queue.setWakeOnPush(true)
	for p.open {
		if len(p.storing) > 0 || p.numInflight >= p.limits.MaxInflight {
			p.queue.setWakeOnPush(false) // The proposer wakes when an in-flight entry is stored or applied.
			return
		}
		if p.queue.length() == 0 {
			return
		}
		if p.committer.ShouldWait(p.wake, &p.awaitedSync) {
			p.queue.setWakeOnPush(false) // The end of the sync wakes the proposer.
			return
		}
		if p.numInflight > 0 && p.queue.length() < minPipelinedCommands && len(p.raft().GetConfiguration().Configuration().Servers) > 1 {
			return
		}
		p.queue.gather(p.limits.EntryCommands)
		p.scratch = p.queue.take(p.scratch[:0], p.limits.EntryCommands, p.limits.EntryBytes)
		if len(p.scratch) == 0 {
			return
		}
		p.send(p.scratch)
		clear(p.scratch)
	}
}

func (p *proposer) send(proposals []*Proposal) {
	e := logEntry{kind: kindTick, term: p.currentTerm}
	for _, c := range proposals {
		if c.cmd != nil {
			e.kind = kindCommands
			e.commands = append(e.commands, c.cmd)
		}
	}
	if p.termClock.sampleDue() {
		p.startClockSample()
	}
	e.wall, e.inTerm = p.termClock.timestamp()
	f := &inflightEntry{proposals: append([]*Proposal(nil), proposals...)}
	p.inflight.add(f)
	p.numInflight++
	p.storing = append(p.storing, f)
	p.entriesProposed.Add(1)
	p.commandsProposed.Add(uint64(len(e.commands)))
	start := time.Now()
	future := p.raft().Apply(e.encode(), 0)
	p.await(future, func(r applyResult, err error) {
		p.latency.add(time.Since(start))
		if p.inflight.remove(f) {
			p.complete(f, r.results, proposalError(err))
		}
		select {
		case p.finished <- f:
		case <-p.stop:
		}
	})
}

// await calls done in a new goroutine when future completes.
func (p *proposer) await(future raft.ApplyFuture, done func(r applyResult, err error)) {
	p.futures.Add(1)
	p.awaiting.Go(func() {
		err := future.Error()
		r, _ := future.Response().(applyResult)
		if err == nil {
			err = r.err
		}
		p.futures.Add(-1)
		done(r, err)
	})
}

// complete delivers the results of an entry to its proposals.
func (p *proposer) complete(f *inflightEntry, results []any, err error) {
	p.queue.release(f.proposals)
	if err != nil {
		err = fmt.Errorf("shard %v: %w", ids.Shard(p.shard), err)
	}
	next := 0
	for _, c := range f.proposals {
		var result any
		if c.cmd != nil && err == nil {
			result = results[next]
			next++
		}
		c.complete(result, err)
	}
}

// abandon fails all in-flight proposals with kv.ErrOutcomeUnknown.
func (p *proposer) abandon(reason error) {
	for _, f := range p.inflight.removeAll() {
		p.complete(f, nil, fmt.Errorf("%w: %w", kv.ErrOutcomeUnknown, reason))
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
		return nil, fmt.Errorf("shard %v: %w: got %d bytes, must be 1 to %d", ids.Shard(s.id), ErrTooLarge, len(cmd), MaxCommandBytes)
	}
	return s.queue.push(ctx, cmd, class)
}

// Tick replicates an empty entry and waits until it is applied. The entry's timestamp advances the
// shard's replicated clock, which triggers time-based work such as expiry.
func (s *Shard) Tick(ctx context.Context) error {
	p, err := s.queue.push(ctx, nil, System)
	if err != nil {
		return err
	}
	_, err = p.Wait(ctx)
	return err
}
