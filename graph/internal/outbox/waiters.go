package outbox

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// ErrRerouted means that a shard split may have redirected the records that WaitAcked was waiting
// for. The caller must look up their destination shard again.
var ErrRerouted = errors.New("a shard split may have redirected the outbox records to another shard")

// WaitAcked waits until the receiver has applied all records up to position pos. It returns
// graph.ErrInversePending if ctx ends, the stream stops or the receiver is unavailable. It returns
// ErrRerouted if a routing change newer than routesVersion may have redirected the records to
// another shard.
func (s *Stream) WaitAcked(ctx context.Context, pos graph.Position, routesVersion uint64) error {
	for {
		s.dest.mu.Lock()
		changed, err := s.poll(pos, routesVersion)
		s.dest.mu.Unlock()
		if changed == nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", graph.ErrInversePending, ctx.Err())
		}
	}
}

// LeaderChanged returns the error for a write whose inverse edge the next leader of its shard must deliver. It
// matches graph.ErrInversePending and kv.ErrNotLeader.
func LeaderChanged(shard uint32) error {
	return fmt.Errorf("shard %d changed leaders: %w%.0w", shard, graph.ErrInversePending, kv.ErrNotLeader)
}

// poll is the non-blocking part of WaitAcked. If the result is not known yet, it returns a channel
// that is closed when the caller should poll again.
func (s *Stream) poll(pos graph.Position, routesVersion uint64) (<-chan struct{}, error) {
	switch {
	case pos <= s.reroutedUpTo && routesVersion < s.routesVersion:
		return nil, ErrRerouted
	case s.acked >= pos:
		return nil, nil
	case s.unavailable:
		return nil, fmt.Errorf("shard %d is unavailable: %w", s.To(), graph.ErrInversePending)
	case s.stopped:
		return nil, LeaderChanged(s.views.Shard())
	}
	if r := s.queue.find(pos); r != nil {
		return r.removed.wait(), nil
	}
	return s.changed.wait(), nil
}

// A receipt holds the fields of an accepted codec.DeliverResult that a consistency token needs.
type receipt struct {
	cursor  graph.Position
	changes []graph.SlotPosition
}

// addReceipt keeps a result for the writers that are woken but have not run yet. Up to maxInFlight results
// can arrive before they do.
func (s *Stream) addReceipt(r *codec.DeliverResult) {
	if len(r.Changes) == 0 {
		return
	}
	surplus := max(0, len(s.receipts)+1-s.dest.maxInFlight())
	s.receipts = append(slices.Delete(s.receipts, 0, surplus), receipt{r.Cursor, r.Changes})
}

// AppliedAt returns a position of the receiver at which slot has all records up to position pos of the stream.
// It returns 0 if no recent result from another node has reported one.
func (s *Stream) AppliedAt(pos graph.Position, slot graph.Slot) graph.Position {
	s.dest.mu.Lock()
	defer s.dest.mu.Unlock()
	for _, r := range s.receipts {
		for i := 0; r.cursor >= pos && i < len(r.changes); i++ {
			if r.changes[i].Slot == slot {
				return r.changes[i].Position
			}
		}
	}
	return 0
}
