package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/catalog"
)

// A split is first recorded in the cluster map (StartSplit). The reconciler then sends split requests to
// the original shard's leader until the new shard has elected a leader. Finally it assigns the slots to the
// new shard (FinishSplit). Shards may learn the new slot ranges from the map or from each other, in any
// order. Each range carries a version, and the higher one wins.

const (
	splitPollInterval = 100 * time.Millisecond
	// uploadCheckPolls is the number of polls after which SplitShard asks the nodes what delays the split.
	uploadCheckPolls = 10
)

// SplitShard splits a shard and reports progress until the split is done. The argument at is the
// first slot of the new shard, or 0 to divide the data in half.
func (a *admin) SplitShard(
	ctx context.Context, id uint32, at uint16, progress func(*pb.SplitShardResponse) error,
) error {
	var v catalog.Split
	err := a.catalog.retryIfStale(ctx, func() (err error) {
		v, err = a.startSplit(ctx, a.nodes.Map(), id, at)
		return err
	})
	if err != nil {
		return err
	}

	for waitingFor, n := "", 1; ; n++ {
		mp := a.nodes.Map()
		if n%uploadCheckPolls == 0 {
			waitingFor = uploadInProgress(mp, a.nodes.Poll(ctx, mp))
		}

		res := &pb.SplitShardResponse{NewShard: v.New, At: uint32(v.At), Done: mp.Shard(v.New) != nil}
		res.Phase = fmt.Sprintf("shard %d: moving slots %d and above to shard %d", id, v.At, v.New)
		if res.Done {
			res.Phase = fmt.Sprintf("shard %d has slots %d to %d", v.New, v.At, mp.Shard(v.New).Last)
		} else {
			res.WaitingFor = waitingFor
		}

		if err := progress(res); err != nil {
			return err
		}
		if res.Done {
			return nil
		}

		// The error must not match graph.ErrShardStopped, which promises that nothing was changed.
		for _, needed := range []uint32{id, catalogShard} {
			if err := a.catalog.stopped(needed); err != nil {
				return rejectOperation(fmt.Errorf("the split has begun, but cannot continue: %v", err))
			}
		}

		if err := wait.Sleep(ctx, splitPollInterval); err != nil {
			return err
		}
	}
}

// startSplit records a split in the map. It is idempotent.
func (a *admin) startSplit(ctx context.Context, mp *catalog.Map, id uint32, at uint16) (catalog.Split, error) {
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

	if err := a.catalog.stopped(id); err != nil {
		return catalog.Split{}, err
	}

	if at == 0 {
		var err error
		if at, err = a.findSplitPoint(ctx, id); err != nil {
			return catalog.Split{}, err
		}
	}

	v := catalog.Split{At: at, New: mp.NextShardID()}
	return v, a.catalog.editForOperator(ctx, mp.Version, &catalogv1.StartSplit{Shard: id, At: uint32(v.At), New: v.New})
}

// findSplitPoint returns the slot that divides a shard's data in half.
func (a *admin) findSplitPoint(ctx context.Context, id uint32) (uint16, error) {
	_, status := a.clusterStatus(ctx)
	leader := status.Leaders[id]
	if leader == "" {
		return 0, &graph.MovedError{Shard: id}
	}
	at, err := a.nodes.split(ctx, leader, id, 0, 0)
	if errors.Is(err, graph.ErrSplitRejected) {
		return 0, rejectOperation(err)
	}
	return at, err
}

// advanceSplit starts the next step of a split.
func (l *reconciler) advanceSplit(ctx context.Context, s *catalog.Shard, groups map[uint32]raftGroup) {
	v := *s.Splitting
	parent := groups[s.ID]
	if parent.leader == "" {
		return
	}

	id := s.ID
	childHasLeader := groups[v.New].leader != ""
	l.tasks.start(ctx, task{shard: id, description: fmt.Sprintf("split off shard %d at slot %d", v.New, v.At)},
		func(ctx context.Context) error {
			if childHasLeader {
				finish := &catalogv1.FinishSplit{Shard: id, At: uint32(v.At), New: v.New}
				err := l.catalog.edit(ctx, catalog.AnyVersion, finish)
				if err == nil {
					l.reportFinished(graph.JobSplitShard, id, fmt.Sprintf("shard %d: slots from %d became shard %d",
						id, v.At, v.New))
				}
				return err
			}

			_, err := l.nodes.split(ctx, parent.leader, id, v.New, v.At)
			return err
		})
}

// ShardDescriptors returns the slot range of every shard in the cluster map, along with its
// version, which increases with each split.
func ShardDescriptors(mp *catalog.Map) []graph.ShardDescriptor {
	out := make([]graph.ShardDescriptor, 0, len(mp.Shards))
	for _, s := range mp.Shards {
		out = append(out, graph.ShardDescriptor{
			First:   graph.Slot(s.First),
			Last:    graph.Slot(s.Last),
			Shard:   s.ID,
			Version: s.Version,
		})
	}
	return out
}
