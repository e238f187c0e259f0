package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
)

// Split has a shard that this node leads give its slots from at on to a new shard. It
// returns once the split is applied here; made again, it does nothing. The child serves
// when its replicas have elected a leader.
func (g *Store) Split(ctx context.Context, id, child uint32, at graph.Slot) error {
	mb, err := g.memberAt(id)
	if err != nil {
		return err
	}
	if at >= graph.NumSlots { // as a command it would be damage
		return fmt.Errorf("shard %d: %w: slot %d of %d", id, graph.ErrSplitRejected, at, graph.NumSlots)
	}
	s, err := mb.running()
	if err != nil {
		return g.moved(id, err)
	}
	// From the proposal on, followers may have a leader of the child that acknowledges
	// writes, before this node has applied the split: its own reads of these slots wait.
	mb.views.BlockReadsFrom(at)
	p, err := s.ProposeAsync(codec.Split{Child: child, At: at}.Encode(), shard.System)
	if err != nil {
		mb.views.BlockReadsFrom(view.NoSlot)
		return g.moved(id, err)
	}
	g.done.Go(func() {
		<-p.Done()
		mb.views.BlockReadsFrom(view.NoSlot)
	})
	res, err := p.Wait(ctx)
	if err != nil {
		return g.moved(id, err)
	}
	if why := res.(codec.SplitResult).Rejected; why != "" {
		return fmt.Errorf("shard %d: %w: %s", id, graph.ErrSplitRejected, why)
	}
	return nil
}

// SplitPoint returns the slot that parts the data of a shard into halves of about one
// size, as this node's store estimates it.
func (g *Store) SplitPoint(id uint32) (graph.Slot, error) {
	v, err := g.viewOf(id)
	if err != nil {
		return 0, err
	}
	defer v.Release()
	if v.Descriptor == nil || v.Descriptor.First == v.Descriptor.Last {
		return 0, fmt.Errorf("shard %d: %w: it has fewer than two slots", id, graph.ErrSplitRejected)
	}
	size := func(first, last graph.Slot) (uint64, error) {
		return g.cfg.Store.EstimateDiskUsage(codec.DataSpan(&graph.ShardDescriptor{First: first, Last: last}))
	}
	all, err := size(v.Descriptor.First, v.Descriptor.Last)
	if err != nil {
		return 0, err
	}
	middle := v.Descriptor.First + (v.Descriptor.Last-v.Descriptor.First+1)/2
	if all < splitBytes {
		return middle, nil // too little to tell halves apart
	}
	lo, hi := v.Descriptor.First+1, v.Descriptor.Last // the least at with half of the data before it
	for lo < hi {
		at := lo + (hi-lo)/2
		before, err := size(v.Descriptor.First, at-1)
		if err != nil {
			return 0, err
		}
		if before < all/2 {
			lo = at + 1
		} else {
			hi = at
		}
	}
	return lo, nil
}

// splitBytes is the size below which a shard is parted by its slots, which are hashes.
const splitBytes = 64 << 20

// memberAt is member for any number.
func (g *Store) memberAt(id uint32) (*member, error) {
	if id >= graph.MaxShards {
		return nil, fmt.Errorf("shard %d: numbers are below %d: %w", id, graph.MaxShards, kv.ErrNotLeader)
	}
	mb, err := g.member(id)
	return mb, g.moved(id, err)
}

// viewOf returns a view of this node's replica of a shard of any number.
func (g *Store) viewOf(id uint32) (*view.View, error) {
	mb, err := g.memberAt(id)
	if err != nil {
		return nil, err
	}
	v, err := mb.serving()
	if err != nil {
		return nil, fmt.Errorf("shard %d: %w", id, err)
	}
	return v, nil
}

// birth is a replica that a split has made on this node.
type birth struct {
	child uint32
	leads bool // this node led the parent: it is to lead the child
}

// born notes a birth. It never waits.
func (g *Store) born(b birth) {
	g.birthsMu.Lock()
	g.births = append(g.births, b)
	g.birthsMu.Unlock()
	g.tend1()
}

// tend1 has tend look at once.
func (g *Store) tend1() {
	select {
	case g.tending <- struct{}{}:
	default:
	}
}

// startBorn starts replicas that splits have made here, and reports whether all run.
func (g *Store) startBorn(ctx context.Context) bool {
	g.birthsMu.Lock()
	births := slices.Clone(g.births)
	g.birthsMu.Unlock()
	all := true
	for _, b := range births {
		err := g.StartReplica(b.child, true)
		if err != nil && !errors.Is(err, kv.ErrClosed) && !errors.Is(err, shard.ErrNoReplica) {
			g.cfg.Logger.Error("a shard that was split off does not start", "shard", b.child, "error", err)
			all = false
			continue
		}
		if err == nil && b.leads {
			g.hasten(ctx, b.child)
		}
		g.birthsMu.Lock()
		g.births = slices.DeleteFunc(g.births, func(other birth) bool { return other == b })
		g.birthsMu.Unlock()
	}
	return all
}

// hastenTime is how long a child's first leader is hastened: an election comes by itself
// after that.
const hastenTime = time.Second

// hasten has this node's replica of a child stand for election as soon as others are born
// that can elect it. Until the child has a leader calls for its slots wait.
func (g *Store) hasten(ctx context.Context, child uint32) {
	s, err := g.running(child)
	if err != nil {
		return // stopped again
	}
	g.done.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, hastenTime)
		defer cancel()
		s.Campaign(ctx)
	})
}

// claimsHere are the claims of the replicas on this node but one, as they were cut.
func (g *Store) claimsHere(but uint32) []graph.ShardDescriptor {
	var out []graph.ShardDescriptor
	for _, mb := range g.replicas() {
		if mb.id == but {
			continue
		}
		if v, err := mb.views.Acquire(); err == nil {
			if v.Descriptor != nil {
				out = append(out, *v.Descriptor)
			}
			v.Release()
		}
	}
	return out
}

// putClaims tells a shard that this node leads who owns slots, where it does not know.
func (g *Store) putClaims(mb *member) {
	r, o := mb.views.Routes(), g.Owners()
	if r == nil || !mb.views.IsLeader() || !r.OlderThan(o) {
		return
	}
	if s := mb.group.Load(); s != nil {
		// A refused one is made good at the next look.
		_, _ = s.ProposeAsync(codec.EncodeSetOwners(o), shard.System)
	}
}
