package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/catalog"
	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// A split is first recorded in the map (StartSplit). The reconciler then requests it from the
// shard's leader until the child has a leader, and finally assigns the slots to the child
// (FinishSplit). Shards also learn of the split from each other. Descriptors are compared by
// generation, so it does not matter which source comes first.

const splitPollInterval = 100 * time.Millisecond

// SplitShard splits a shard and reports progress until it is done. at is the child's first slot, or
// 0 to divide the data in half.
func (m *Member) SplitShard(ctx context.Context, id uint32, at uint16, progress func(*pb.SplitShardResponse) error) error {
	var v catalog.Split
	err := m.retryIfStale(ctx, func() (err error) {
		v, err = m.startSplit(ctx, id, at)
		return err
	})
	if err != nil {
		return err
	}
	for {
		mp := m.Map()
		res := &pb.SplitShardResponse{NewShard: v.New, At: uint32(v.At), Done: mp.Shard(v.New) != nil}
		res.Phase = fmt.Sprintf("shard %d: moving slots %d and above to shard %d", id, v.At, v.New)
		if res.Done {
			res.Phase = fmt.Sprintf("shard %d has slots %d to %d", v.New, v.At, mp.Shard(v.New).Last)
		}
		if err := progress(res); err != nil || res.Done {
			return err
		}
		sleep(ctx, splitPollInterval)
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// startSplit records a split in the map. It is idempotent.
func (m *Member) startSplit(ctx context.Context, id uint32, at uint16) (catalog.Split, error) {
	mp := m.Map()
	s := mp.Shard(id)
	if s == nil || id == catalogShard {
		return catalog.Split{}, rejectOperation(fmt.Errorf("%w: shard %d", catalog.ErrNotFound, id))
	}
	if s.Splitting != nil && (at == 0 || at == s.Splitting.At) {
		return *s.Splitting, nil
	}
	if child := mp.ShardOf(at); at > 0 && child != nil && child.First == at && s.Last == at-1 {
		return catalog.Split{At: at, New: child.ID}, nil // The split has already finished.
	}
	if at == 0 {
		var err error
		if at, err = m.findSplitPoint(ctx, id); err != nil {
			return catalog.Split{}, err
		}
	}
	v := catalog.Split{At: at, New: mp.NextShardID()}
	return v, m.editForOperator(ctx, mp.Version, catalog.StartSplit{Shard: id, At: v.At, New: v.New})
}

// findSplitPoint returns the slot that divides a shard's data in half.
func (m *Member) findSplitPoint(ctx context.Context, id uint32) (uint16, error) {
	_, status := m.clusterStatus(ctx)
	leader := status.Leaders[id]
	if leader == "" {
		return 0, &graph.MovedError{Shard: id}
	}
	at, err := m.at(leader).split(ctx, id, 0, 0)
	if errors.Is(err, graph.ErrSplitRejected) {
		return 0, rejectOperation(err)
	}
	return at, err
}

// advanceSplit starts the next step of a split.
func (l *reconciler) advanceSplit(ctx context.Context, s *catalog.Shard, groups map[uint32]raftGroup) {
	v, parent := *s.Splitting, groups[s.ID]
	if parent.leader == "" {
		return
	}
	id, childHasLeader := s.ID, groups[v.New].leader != ""
	l.tasks.start(ctx, task{shard: id, description: fmt.Sprintf("split off shard %d at slot %d", v.New, v.At)}, func(ctx context.Context) error {
		if childHasLeader {
			return l.m.Edit(ctx, catalog.AnyVersion, catalog.FinishSplit{Shard: id, At: v.At, New: v.New})
		}
		_, err := l.m.at(parent.leader).split(ctx, id, v.New, v.At)
		return err
	})
}

// teach tells this node's shards who owns slots, whenever the map changes.
func (m *Member) teach(ctx context.Context) {
	for have := uint64(0); ; {
		select {
		case <-m.cfg.Maps.NewerThan(have):
		case <-ctx.Done():
			return
		}
		mp := m.Map()
		have = mp.Version
		if err := m.replicas.shards.ObserveDescriptors(ShardDescriptors(mp)); err != nil {
			m.cfg.Log.Error("map: its shards are not taken over", "error", err)
		}
	}
}

// ShardDescriptors returns the slot range and generation of every shard in the map.
func ShardDescriptors(mp *catalog.Map) []graph.ShardDescriptor {
	out := make([]graph.ShardDescriptor, 0, len(mp.Shards))
	for _, s := range mp.Shards {
		out = append(out, graph.ShardDescriptor{First: graph.Slot(s.First), Last: graph.Slot(s.Last), Shard: s.ID, Gen: s.Gen})
	}
	return out
}

func (r remote) split(ctx context.Context, id, child uint32, at uint16) (uint16, error) {
	req := &peerv1.SplitShardRequest{Shard: id, Child: child, At: uint32(at)}
	if r.own() {
		return r.m.replicas.split(ctx, req)
	}
	c, err := r.m.cfg.Pool.Client(r.node)
	if err != nil {
		return 0, err
	}
	res, err := c.SplitShard(ctx, req)
	return uint16(res.GetAt()), err
}

// split splits a shard that this node leads. If the request has no child, it only returns the split
// point.
func (r *localReplicas) split(ctx context.Context, req *peerv1.SplitShardRequest) (uint16, error) {
	if req.GetChild() == 0 {
		at, err := r.shards.SplitPoint(req.GetShard())
		return uint16(at), err
	}
	at := graph.Slot(min(req.GetAt(), graph.NumSlots))
	return uint16(at), r.shards.Split(ctx, req.GetShard(), req.GetChild(), at)
}
