package shard

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/kv"
)

// readIndexer lets concurrent ReadIndex calls share one leadership check, called a round. A call
// that arrives during a round waits for the next round.
type readIndexer struct {
	mu     sync.Mutex
	wg     sync.WaitGroup
	closed error           // if non-nil, new calls fail with this error
	busy   bool            // whether a goroutine is running leadership checks
	next   *readIndexRound // the round that new calls join; it has not started yet
	rounds atomic.Uint64
}

type readIndexRound struct {
	done chan struct{}
	err  error // set before done is closed
}

// ReadIndex returns nil if this replica was the leader at some point during the call. Every write
// acknowledged before the call is then visible on this replica. Concurrent calls share one round
// trip to a majority. The error is kv.ErrNotLeader, kv.ErrStopped, kv.ErrReplicaFailed or that of
// ctx.
func (s *Shard) ReadIndex(ctx context.Context) error {
	called := s.node.pauses.now()
	if err := s.confirmLeadership(ctx); err != nil {
		return fmt.Errorf("shard %v: read index: %w", kv.ShardName(s.id), err)
	}

	for old := s.verifiedAt.Load(); old < called && !s.verifiedAt.CompareAndSwap(old, called); {
		old = s.verifiedAt.Load()
	}
	return nil
}

// confirmLeadership runs checkLeadership, or waits for a round that does.
func (s *Shard) confirmLeadership(ctx context.Context) error {
	// A sole voter sends no messages, so there is nothing to share.
	if s.isSoleServingVoter() && s.readIndex.isOpen() {
		s.readIndex.rounds.Add(1)
		return s.checkLeadership()
	}

	round, err := s.readIndex.join(s.checkLeadership)
	if err != nil {
		return err
	}

	select {
	case <-round.done:
		return round.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *Shard) isSoleServingVoter() bool {
	if s.proposer.servingTerm.Load() == 0 {
		return false
	}
	_, need := s.raft().OtherVoters()
	return need == 0
}

func (i *readIndexer) isOpen() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.closed == nil
}

func (i *readIndexer) join(verify func() error) (*readIndexRound, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.closed != nil {
		return nil, i.closed
	}
	if i.next == nil {
		i.next = &readIndexRound{done: make(chan struct{})}
	}
	if !i.busy {
		i.busy = true
		i.wg.Go(func() { i.run(verify) })
	}
	return i.next, nil
}

func (i *readIndexer) run(verify func() error) {
	for {
		i.mu.Lock()
		r := i.next
		i.next = nil
		i.busy = r != nil
		i.mu.Unlock()
		if r == nil {
			return
		}
		r.err = verify()
		i.rounds.Add(1)
		close(r.done)
	}
}

func (i *readIndexer) close(reason error) {
	i.mu.Lock()
	i.closed = reason
	i.mu.Unlock()
}

func (i *readIndexer) running() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.busy
}

// checkLeadership confirms leadership with a quorum. Unlike standard ReadIndex, it does not wait for the
// commit index to be applied, because every acknowledged write is already applied here. A leader applies
// its own writes before acknowledging them, and applies those of earlier leaders before serving requests.
func (s *Shard) checkLeadership() error {
	if err := s.fault.get(); err != nil {
		return fmt.Errorf("%w: %w", kv.ErrReplicaFailed, err)
	}
	term := s.proposer.servingTerm.Load()
	if term == 0 {
		return kv.ErrNotLeader
	}
	return s.raft().CheckLeadership(term)
}
