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
	"github.com/lianadb/liana/kv/wait"
)

const (
	// minEstimateBytes is the shard size below which disk usage estimates are too coarse to choose a
	// split point. A smaller shard is split at its middle slot, because hashing spreads data about
	// evenly over slots.
	minEstimateBytes = 64 << 20
	// campaignTimeout limits the election that a child shard starts immediately after a split. If
	// that election fails, the normal Raft election timeout triggers another.
	campaignTimeout = time.Second
)

// Split splits shard id, which this node must lead. All slots >= at move to a new shard with the ID
// child. Split is idempotent and returns when the split is applied locally. The new shard serves
// requests once it has a leader.
func (s *Set) Split(ctx context.Context, id, child uint32, at graph.Slot) error {
	r, err := s.Lookup(id)
	if err != nil {
		return err
	}
	if at >= graph.NumSlots { // The state machine would treat the command as corrupt.
		return fmt.Errorf("shard %d: %w: slot %d must be less than %d", id, graph.ErrSplitRejected, at, graph.NumSlots)
	}

	// Block local reads of the slots that are moving, because those reads could be stale. Before this
	// node applies the split, the followers may already have applied it, elected a leader for the new
	// shard and acknowledged writes.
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

// childShard is the local replica of a new shard that a split has created.
type childShard struct {
	id       uint32
	campaign bool // this node led the parent and should lead the child
}

// childQueue holds the replicas that shard splits have created but that are not running yet. The
// parent shard's apply loop queues them instead of starting them, because it must not block.
type childQueue struct {
	mu      sync.Mutex
	pending []childShard
	added   chan struct{}
}

func (q *childQueue) add(c childShard) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pending = append(q.pending, c)
	wait.Signal(q.added)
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

		// Start an election now instead of waiting for the election timeout, because requests to the
		// new shard block until it has a leader.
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
