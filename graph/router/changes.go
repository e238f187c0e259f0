package router

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/watch"
)

// watchGrace is how much longer than other calls a running watch waits for a leader, so that a slow
// election does not disconnect every watcher.
const watchGrace = 10*time.Second - graph.LeaderTimeout

// ChangeRows is Graph.ChangeRows of a shard of the cluster.
func (r *Router) ChangeRows(ctx context.Context, want graph.ChangesRequest) (rows graph.ChangeRows, err error) {
	p := toReadHere
	if want.After == graph.ChangesNow {
		p = toReadLeader
	}
	begun := time.Now()
	if want.Wait > 0 {
		begun = begun.Add(watchGrace)
	}
	for attempt := 0; ; attempt++ {
		node := r.choose(want.Shard, attempt, p)
		var s Service
		if s, err = r.service(node); err == nil {
			err = attemptOf(ctx, p, func(ctx context.Context) (err error) {
				rows, err = s.ChangeRows(ctx, want)
				return err
			})
		}
		if err != nil || p == toReadLeader {
			r.learn(want.Shard, node, err)
		}
		if !again(err, p) || !r.pause(ctx, begun, attempt) {
			return rows, err
		}
	}
}

// LastChanges asks the leaders of slots how far these have come (see Graph.LastChanges). It
// calls tell for each slot whose leader answers before ctx ends, from several goroutines;
// a shard that does not answer holds up no other.
func (r *Router) LastChanges(ctx context.Context, slots []graph.Slot, tell func(s graph.Slot, timeline, pos uint64)) error {
	of := map[uint32][]graph.Slot{}
	for _, s := range slots {
		id := r.meta.ShardOf(s)
		of[id] = append(of[id], s)
	}
	var mu sync.Mutex
	var errs []error
	var wg sync.WaitGroup
	for id, part := range of { // any order: each is asked for itself
		wg.Go(func() {
			if err := r.lastChangesOf(ctx, id, part, tell); err != nil {
				mu.Lock()
				errs = append(errs, err)
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// lastChangesOf asks for slots of one shard. Where some have moved on, all are asked for
// anew.
func (r *Router) lastChangesOf(ctx context.Context, id uint32, slots []graph.Slot, tell func(s graph.Slot, timeline, pos uint64)) error {
	begun := time.Now()
	for attempt := 0; ; attempt++ {
		node := r.choose(id, attempt, toReadLeader)
		at := make([]uint64, len(slots))
		timeline, err := r.lastChangesAt(ctx, node, id, slots, at)
		r.learn(id, node, err)
		if err == nil {
			for i, s := range slots {
				tell(s, timeline, at[i])
			}
			return nil
		}
		if !again(err, toReadLeader) || !r.pause(ctx, begun, attempt) {
			return err
		}
		for _, s := range slots {
			if r.meta.ShardOf(s) != id {
				return r.LastChanges(ctx, slots, tell)
			}
		}
	}
}

func (r *Router) lastChangesAt(ctx context.Context, node string, id uint32, slots []graph.Slot, at []uint64) (timeline uint64, err error) {
	s, err := r.service(node)
	if err != nil {
		return 0, err
	}
	err = attemptOf(ctx, toReadLeader, func(ctx context.Context) (err error) {
		timeline, err = s.LastChanges(ctx, id, slots, at)
		return err
	})
	if err == nil {
		r.meta.ObserveTimeline(timeline)
	}
	return timeline, err
}

// Watch tells the changes of all shards as they are committed: of edges those of the list of
// facts, so each once, and of counters. It calls tell from one goroutine, at first with the
// token that it begins at. Changes of one slot, so those of one source vertex, come in their
// order, with rising positions. It goes on over changes of leaders, moves and splits, until
// ctx ends, tell fails, or nobody can say what comes next (ErrTrimmed, ErrOldTimeline).
//
// A watch keeps at most one batch of each shard that tell has not taken: a slow one falls
// behind and reads the log, until that is trimmed.
func (r *Router) Watch(ctx context.Context, q watch.Query, tell func(watch.Batch) error) error {
	if timeline, ok := q.Timeline(); ok {
		r.catchUp(ctx, r.meta.CheckTimeline(timeline))
	}
	return r.feeds.Watch(ctx, q, tell)
}
