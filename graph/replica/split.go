package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
)

const (
	// minEstimateBytes is the shard size below which disk usage estimates are too coarse to choose a
	// split point. Slots are hashes, so the middle slot is a good guess.
	minEstimateBytes = 64 << 20
	// campaignTimeout limits the election that a child shard starts immediately after a split. If
	// that election fails, the normal Raft election timeout triggers another.
	campaignTimeout = time.Second
)

// Split moves slot at and all higher slots of a shard that this node leads to a new child shard. It is
// idempotent and returns when the split is applied locally. The child serves requests once it has a leader.
func (s *Set) Split(ctx context.Context, id, child uint32, at graph.Slot) error {
	r, err := s.Lookup(id)
	if err != nil {
		return err
	}
	if at >= graph.NumSlots { // The state machine would treat the command as corrupt.
		return fmt.Errorf("shard %d: %w: slot %d must be less than %d", id, graph.ErrSplitRejected, at, graph.NumSlots)
	}
	// Followers may apply the split, elect a leader for the child and acknowledge writes before this
	// node applies it. Local reads of the child's slots would be stale, so they wait.
	r.Views.BlockReadsFrom(at)
	p, err := r.Propose(codec.Split{Child: child, At: at}.Encode())
	if err != nil {
		r.Views.BlockReadsFrom(view.NoSlot)
		return s.WithLeaderHint(id, err)
	}
	s.wg.Go(func() {
		<-p.Done()
		r.Views.BlockReadsFrom(view.NoSlot)
	})
	res, err := p.Wait(ctx)
	if err != nil {
		return s.WithLeaderHint(id, err)
	}
	if reason := res.(codec.SplitResult).Rejected; reason != "" {
		return fmt.Errorf("shard %d: %w: %s", id, graph.ErrSplitRejected, reason)
	}
	return nil
}

// SplitPoint returns the slot that divides a shard into halves of about equal size on disk.
func (s *Set) SplitPoint(id uint32) (graph.Slot, error) {
	v, err := s.View(id)
	if err != nil {
		return 0, err
	}
	defer v.Release()
	desc := v.Descriptor
	if desc == nil || desc.First == desc.Last {
		return 0, fmt.Errorf("shard %d: %w: the shard owns fewer than two slots", id, graph.ErrSplitRejected)
	}
	sizeThrough := func(last graph.Slot) (uint64, error) {
		return s.cfg.Store.EstimateDiskUsage(codec.DataSpan(&graph.ShardDescriptor{First: desc.First, Last: last}))
	}
	total, err := sizeThrough(desc.Last)
	if err != nil {
		return 0, err
	}
	if total < minEstimateBytes {
		return desc.First + (desc.Last-desc.First+1)/2, nil
	}
	// Find the first slot that has at least half of the data before it.
	lo, hi := desc.First+1, desc.Last
	for lo < hi {
		mid := lo + (hi-lo)/2
		before, err := sizeThrough(mid - 1)
		if err != nil {
			return 0, err
		}
		if before < total/2 {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo, nil
}

// childShard is a replica that a split has written to the store.
type childShard struct {
	id       uint32
	campaign bool // this node led the parent and should lead the child
}

// childQueue holds the children that have not been started. The parent's apply loop must not block,
// so it cannot start them itself.
type childQueue struct {
	mu      sync.Mutex
	pending []childShard
	added   chan struct{}
}

func (q *childQueue) add(c childShard) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pending = append(q.pending, c)
	select {
	case q.added <- struct{}{}:
	default:
	}
}

func (q *childQueue) list() []childShard {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Clone(q.pending)
}

func (q *childQueue) remove(c childShard) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pending = slices.DeleteFunc(q.pending, func(other childShard) bool { return other == c })
}

// ChildAdded returns a channel that receives a value when StartChildren has new work.
func (s *Set) ChildAdded() <-chan struct{} { return s.children.added }

// StartChildren starts the replicas that splits have created. It returns false if any must be retried.
func (s *Set) StartChildren(ctx context.Context) bool {
	done := true
	for _, child := range s.children.list() {
		err := s.StartReplica(child.id, true)
		if err != nil && !errors.Is(err, kv.ErrClosed) && !errors.Is(err, shard.ErrNoReplica) {
			s.cfg.Logger.Error("failed to start child shard after a split", "shard", child.id, "error", err)
			done = false
			continue
		}
		// Requests for the child's slots block until it has a leader, so skip the election timeout.
		if group, err := s.Group(child.id); err == nil && child.campaign {
			s.wg.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, campaignTimeout)
				defer cancel()
				group.Campaign(ctx)
			})
		}
		s.children.remove(child)
	}
	return done
}
