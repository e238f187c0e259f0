package override

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v6"
	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/wait"
)

const (
	maxAppendBytes = 4 << 20
	minRetryDelay  = 10 * time.Millisecond
	maxRetryDelay  = 200 * time.Millisecond
	// maxQuiesce limits how long the replication goroutine of an idle group sleeps, because a
	// sleeping goroutine cannot notice that hashicorp/raft wants it to stop.
	maxQuiesce = 2 * time.Second
)

// follower holds the leader's replication state for one follower.
type follower struct {
	needsAppend   atomic.Bool   // whether a heartbeat failed or found the replica behind
	sends         atomic.Uint64 // iterations of this follower's replication goroutine
	transferAfter atomic.Uint64 // value of sends at which a leadership transfer is allowed again
	// transferEnd is when the last leadership transfer to the follower times out, or nil.
	transferEnd atomic.Pointer[time.Time]
}

// inTransfer reports whether a leadership transfer to the follower may be in progress.
func (f *follower) inTransfer() bool {
	end := f.transferEnd.Load()
	return end != nil && time.Now().Before(*end)
}

func (f *follower) canTransfer() bool { return f.sends.Load() >= f.transferAfter.Load() }

func (t *raftTransport) follower(target raft.ServerAddress) *follower {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.followers[target] == nil {
		t.followers[target] = new(follower)
	}
	return t.followers[target]
}

// AppendEntries implements raft.Transport. It retries a failed send with a short backoff while this
// replica is the leader of the request's term and the target is a member. hashicorp/raft still
// learns of the outage from failed heartbeats.
//
// Failover: hashicorp/raft backs off for up to 10 s and does not notice that a follower is back. If
// another voter failed during that time, writes would stop.
func (t *raftTransport) AppendEntries(
	id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if err := t.waitWhileStalled(); err != nil {
		return err
	}

	if isHeartbeat(req) {
		return t.sendHeartbeat(target, req, resp)
	}
	if req.PrevLogEntry == 0 && len(req.Entries) > 0 && !t.gate.allowsReplay(req.Term) {
		return errMayHaveSplit
	}

	limitAppendSize(req)
	t.follower(target).sends.Add(1)

	delays := backoff.ExponentialBackOff{InitialInterval: minRetryDelay, Multiplier: 2, MaxInterval: maxRetryDelay}
	for {
		t.attachHistory(req)
		*resp = raft.AppendEntriesResponse{}
		err := t.NetworkTransport.AppendEntries(id, target, req, resp)
		if err == nil || !t.replicatesTo(id, req.Term) || wait.Sleep(t.ctx, delays.NextBackOff()) != nil {
			return err
		}
	}
}

// waitWhileStalled holds back a leader's heartbeats and appends while it yields to the other voters.
//
// Liveness: hashicorp/raft sends heartbeats even while its main goroutine is blocked in a store call. Such a leader
// can neither commit entries nor transfer its leadership, and its heartbeats would prevent an election.
func (t *raftTransport) waitWhileStalled() error {
	for t.yields() {
		if err := wait.Sleep(t.ctx, maxRetryDelay); err != nil {
			return err
		}
	}
	return nil
}

// yields implements Raft.Yields.
func (t *raftTransport) yields() bool {
	const minVoters = 3 // With fewer, every quorum includes the leader.
	r := t.raft.Load()
	return t.cfg.Timers.RaftStalled() && r != nil && len(voters(r)) >= minVoters
}

func (t *raftTransport) replicatesTo(id raft.ServerID, term uint64) bool {
	r := t.raft.Load()
	return r != nil && r.State() == raft.Leader && r.CurrentTerm() == term && isMember(r, id)
}

// limitAppendSize shortens a request in place to maxAppendBytes, but keeps at least one entry. This
// is safe because hashicorp/raft rereads the request to see which entries were sent.
//
// Liveness: hashicorp/raft sends up to 64 entries of any size under a fixed timeout. On a slow
// link, the same oversized request would time out on every retry.
func limitAppendSize(req *raft.AppendEntriesRequest) {
	size := 0
	for i, e := range req.Entries {
		if size += len(e.Data) + len(e.Extensions); size > maxAppendBytes && i > 0 {
			req.Entries = req.Entries[:i]
			return
		}
	}
}

// AppendEntriesPipeline implements raft.Transport.
func (t *raftTransport) AppendEntriesPipeline(
	id raft.ServerID, target raft.ServerAddress,
) (raft.AppendPipeline, error) {
	inner, err := openPipeline(t.conns, target, t.cfg.MaxInFlight)
	if err != nil {
		return nil, err
	}
	return &pipeline{
		AppendPipeline: inner,
		follower:       t.follower(target),
		quiescer:       &t.quiescer,
		batcher:        learnerBatcher{transport: t, target: id},
	}, nil
}

// pipeline suppresses the replication traffic of an idle Raft group. If an append has no entries
// and repeats the previous commit index, pipeline drops it and pauses the sending goroutine. The
// previous append cannot have been lost unnoticed, because any failed append closes the pipeline.
//
// Idle cost: hashicorp/raft resends the commit index to each follower 20 to 40 times per second.
type pipeline struct {
	raft.AppendPipeline
	follower   *follower
	quiescer   *quiescer
	batcher    learnerBatcher
	sentCommit uint64 // commit index that the follower has been sent

	lastSkip   time.Time
	rapidSkips int // consecutive requests that were skipped right after the previous one
}

// AppendEntries sends req, unless req carries nothing new for the follower. For a skipped request
// it returns a nil future, which is safe because hashicorp/raft ignores the returned future.
func (p *pipeline) AppendEntries(
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	limitAppendSize(req)
	p.follower.sends.Add(1)

	if len(req.Entries) == 0 && req.LeaderCommitIndex == p.sentCommit && !p.mustSend(req.Term) {
		p.quiescer.parkIf(func() bool {
			_, last := p.quiescer.logBounds()
			return req.PrevLogEntry == p.sentCommit && last == p.sentCommit && !p.mustSend(req.Term) &&
				!p.follower.inTransfer()
		})
		if !p.mustSend(req.Term) {
			p.slowDownBusyWait()
			return nil, nil
		}
	}

	p.rapidSkips = 0
	if len(req.Entries) == 0 || p.batcher.pause() == 0 {
		return p.send(req, resp)
	}
	return nil, p.batcher.sendBatches(req, func(batch *raft.AppendEntriesRequest) error {
		_, err := p.send(batch, new(raft.AppendEntriesResponse))
		return err
	})
}

func (p *pipeline) send(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.follower.needsAppend.Store(false)
	p.sentCommit = min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries)))
	return p.AppendPipeline.AppendEntries(req, resp)
}

// slowDownBusyWait pauses the replication goroutine if it keeps sending requests with nothing new.
//
// CPU cost: during a leadership transfer, hashicorp/raft triggers replication in a tight loop until the
// target has acknowledged the last entry. The loop would also keep a fake clock from advancing.
func (p *pipeline) slowDownBusyWait() {
	const rapid, maxRapidSkips = 50 * time.Microsecond, 4
	p.rapidSkips++
	if time.Since(p.lastSkip) > rapid {
		p.rapidSkips = 0
	}
	if p.rapidSkips >= maxRapidSkips {
		time.Sleep(time.Millisecond)
	}
	p.lastSkip = time.Now()
}

// mustSend reports whether to send an append even if it carries nothing new. For example, a deposed leader
// must send one to learn of the newer term, because hashicorp/raft ignores the term in heartbeat responses.
func (p *pipeline) mustSend(term uint64) bool {
	return p.quiescer.peerTerm.Load() > term || p.follower.needsAppend.Load() || !p.follower.canTransfer()
}

// quiescer blocks the leader's replication goroutines while the Raft group has nothing to replicate.
type quiescer struct {
	stop      <-chan struct{}
	logBounds func() (first, last uint64)
	peerTerm  atomic.Uint64 // a later term seen in a heartbeat response

	mu    sync.Mutex
	woken chan struct{} // closed by wake; created on demand
}

func (q *quiescer) wake() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.woken != nil {
		close(q.woken)
		q.woken = nil
	}
}

// parkIf blocks if idle returns true. It resumes on q.wake, on shutdown or after maxQuiesce.
func (q *quiescer) parkIf(idle func() bool) {
	q.mu.Lock()
	if q.woken == nil {
		q.woken = make(chan struct{})
	}
	woken := q.woken // Get the channel before calling idle, so that no wakeup is lost.
	q.mu.Unlock()
	if idle() {
		select {
		case <-time.After(maxQuiesce):
		case <-woken:
		case <-q.stop:
		}
	}
}
