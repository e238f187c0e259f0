package shard

import (
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/kv"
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
