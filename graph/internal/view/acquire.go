package view

import (
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// Freshness specifies what a replica must have applied before it serves a read. Position is the required
// position in the shard's own change log. Incoming gives, for each sending shard, the
// position of the last update required from that sender.
type Freshness struct {
	Position graph.Position
	Incoming []codec.StreamPosition
}

// Acquire returns the shard's current snapshot, which the caller must release. It returns
// kv.ErrStopped if the replica has been closed.
func (p *Publisher) Acquire() (*View, error) {
	for {
		v := p.view.Load()
		if v == nil {
			return nil, kv.ErrStopped
		}
		if v.refs.TryAcquire() {
			return v, nil
		}
	}
}

// AcquireAt is like Acquire, but waits for a view that satisfies f. It returns graph.ErrNotFresh
// after maxWait.
func (p *Publisher) AcquireAt(ctx context.Context, maxWait time.Duration, f Freshness) (*View, error) {
	v, err := p.acquireIfFresh(f)
	if err != nil {
		return v, err
	}
	if v != nil {
		return v, nil
	}
	if maxWait == 0 {
		return nil, fmt.Errorf("shard %d: the replica has not reached change log position %d: %w",
			p.shard, f.Position, graph.ErrNotFresh)
	}

	ctx, step := calltrace.Start(ctx, "wait for position")
	defer step.End()
	timeout := time.NewTimer(maxWait)
	defer timeout.Stop()

	for {
		changed := p.changed.Changed()
		v, err := p.acquireIfFresh(f)
		if err != nil {
			return v, err
		}
		if v != nil {
			return v, nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("shard %d: waiting for change log position %d: %w", p.shard, f.Position, ctx.Err())
		case <-timeout.C:
			return nil, fmt.Errorf("shard %d: timed out waiting for change log position %d: %w",
				p.shard, f.Position, graph.ErrNotFresh)
		}
	}
}

// acquireIfFresh returns the current view if that view satisfies f, and nil otherwise. It must
// check f.Incoming before acquiring the view. In the opposite order, the check could count updates
// from other shards that are only in a newer view.
func (p *Publisher) acquireIfFresh(f Freshness) (*View, error) {
	if !p.HasReceived(f.Incoming) {
		return nil, nil
	}
	v, err := p.Acquire()
	if err != nil {
		return nil, fmt.Errorf("shard %d: %w", p.shard, err)
	}
	if v.Position < f.Position {
		v.Release()
		return nil, nil
	}
	return v, nil
}

// NoSlot is greater than every slot.
const NoSlot = graph.NumSlots

// BlockReadsFrom blocks reads of all slots >= at. Passing NoSlot unblocks all reads. A leader
// blocks reads while it proposes a split, because the child shard may accept writes on other nodes
// before this replica has applied the split.
func (p *Publisher) BlockReadsFrom(at graph.Slot) {
	p.blockedFrom.Store(uint32(at))
	if at == NoSlot {
		p.changed.Notify()
	}
}

// Readable reports whether the replica currently allows reads of a slot.
func (p *Publisher) Readable(slot graph.Slot) bool { return uint32(slot) < p.blockedFrom.Load() }

// WaitReadable waits until reads of a slot are not blocked.
func (p *Publisher) WaitReadable(ctx context.Context, slot graph.Slot) error {
	for !p.Readable(slot) {
		changed := p.changed.Changed()
		if p.Readable(slot) {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("shard %d: waiting for a shard split to finish: %w", p.shard, ctx.Err())
		}
	}
	return nil
}

// AdmitRequest waits while the node's store is saturated by the cache misses of earlier requests. A request calls
// it before it acquires its first view.
func (p *Publisher) AdmitRequest(ctx context.Context) error {
	if err := p.cache.Misses.Admit(ctx); err != nil {
		return fmt.Errorf("shard %d: waiting for earlier reads that missed the caches: %w", p.shard, err)
	}
	return nil
}
