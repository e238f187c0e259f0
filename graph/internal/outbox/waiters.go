package outbox

import (
	"container/heap"
	"context"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// ErrRerouted means that a shard split may have redirected the records that WaitAcked was waiting
// for. The caller must look up their destination shard again.
var ErrRerouted = errors.New("a shard split may have redirected the outbox records to another shard")

// WaitAcked waits until the receiver has applied all records up to sequence number pos. It returns
// graph.ErrInversePending if ctx ends, the sender stops or the receiver is unavailable. It returns
// ErrRerouted if a routing change newer than routesVersion may have redirected the records to
// another shard.
func (s *Sender) WaitAcked(ctx context.Context, pos, routesVersion uint64) error {
	s.mu.Lock()
	if pos <= s.reroutedUpTo && routesVersion < s.routesVersion {
		s.mu.Unlock()
		return ErrRerouted
	}
	if s.acked >= pos || s.stopped || s.failed {
		acked := s.acked
		s.mu.Unlock()
		return s.waitResult(acked >= pos)
	}
	w := &waiter{pos: pos, done: make(chan struct{})}
	heap.Push(&s.waiters, w)
	s.mu.Unlock()
	select {
	case <-w.done:
		if w.rerouted {
			return ErrRerouted
		}
		return s.waitResult(!w.failed)
	case <-ctx.Done():
		s.mu.Lock()
		if w.index >= 0 {
			heap.Remove(&s.waiters, w.index)
		}
		s.mu.Unlock()
		return fmt.Errorf("%w: %w", graph.ErrInversePending, ctx.Err())
	}
}

func (s *Sender) waitResult(acked bool) error {
	if acked {
		return nil
	}
	return fmt.Errorf("shard %d changed leaders or shard %d is unavailable: %w", s.views.Shard(), s.to, graph.ErrInversePending)
}

// markStopped makes pending and future WaitAcked calls for unacknowledged records return an error.
func (s *Sender) markStopped() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	s.failWaiters()
}

// recordError records the error of a delivery. If the receiving shard has failed, or has had no reachable
// leader for LeaderTimeout, client writes stop waiting for its acknowledgments until it responds again.
func (s *Sender) recordError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.progress.failed(err)
	if s.failed = errors.Is(err, kv.ErrReplicaFailed) || s.progress.leaderless() >= graph.LeaderTimeout; s.failed {
		s.failWaiters()
	}
}

// failWaiters makes all pending WaitAcked calls return an error. s.mu must be held.
func (s *Sender) failWaiters() {
	for _, w := range s.waiters {
		w.failed, w.index = true, -1
		close(w.done)
	}
	s.waiters = nil
}

// A waiter is a WaitAcked call that blocks until the destination shard acknowledges position pos.
type waiter struct {
	pos      uint64
	index    int
	done     chan struct{}
	failed   bool // pos was not acknowledged; set before done is closed
	rerouted bool // the records may be on another stream; set before done is closed
}

// waiters is a min-heap ordered by position.
type waiters []*waiter

func (w waiters) Len() int { return len(w) }

func (w waiters) Less(i, j int) bool { return w[i].pos < w[j].pos }

func (w waiters) Swap(i, j int) {
	w[i], w[j] = w[j], w[i]
	w[i].index, w[j].index = i, j
}

func (w *waiters) Push(x any) {
	e := x.(*waiter)
	e.index = len(*w)
	*w = append(*w, e)
}

func (w *waiters) Pop() any {
	old := *w
	e := old[len(old)-1]
	e.index = -1
	*w = old[:len(old)-1]
	return e
}
