package router

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/kv/wait"
)

// ChangeRows reads the change log of a shard. If req.After is graph.ChangesNow, the request goes to
// the leader. Otherwise any sufficiently fresh replica may serve it.
func (r *Router) ChangeRows(ctx context.Context, req graph.ChangesRequest) (rows graph.ChangeRows, err error) {
	kind := kindLocalRead
	if req.After == graph.ChangesNow {
		kind = kindLeaderRead
	}

	err = r.readShard(ctx, req.Shard, kind, nil, func(ctx context.Context, s Service) (err error) {
		rows, err = s.ChangeRows(ctx, req)
		return err
	})
	return rows, err
}

// LastChanges reads the position of each slot's last change from the leader of the slot's shard.
// LastChanges calls emit concurrently as responses arrive, so an unavailable shard does not delay the
// others.
func (r *Router) LastChanges(ctx context.Context, slots []graph.Slot, emit PositionFunc) error {
	return r.lastChanges(ctx, graph.ReadOptions{Level: graph.Linearizable}, slots, emit)
}

// PositionFunc receives pos, the position of the last change to slot s. head identifies the
// state of the shard that was read. The slot has no changes in the range (pos, head.Position].
type PositionFunc func(s graph.Slot, head graph.ShardHead, pos graph.Position)

func (r *Router) lastChanges(ctx context.Context, ro graph.ReadOptions, slots []graph.Slot, emit PositionFunc) error {
	byShard := map[uint32][]graph.Slot{}
	for len(slots) > 0 { // A poll has long runs of slots of one shard, and each run needs only one map access.
		id := r.meta.ShardOf(slots[0])
		n := 1
		for n < len(slots) && r.meta.ShardOf(slots[n]) == id {
			n++
		}
		byShard[id] = append(byShard[id], slots[:n]...)
		slots = slots[n:]
	}

	var mu sync.Mutex
	var errs []error
	var wg sync.WaitGroup
	for id, part := range byShard { // any order: the requests are independent
		wg.Go(func() {
			if err := r.lastChangesOf(ctx, ro, id, part, emit); err != nil {
				mu.Lock()
				errs = append(errs, err)
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// lastChangesOf implements LastChanges for the slots of one shard. If a split has moved some of the
// slots, it queries their new shards.
func (r *Router) lastChangesOf(
	ctx context.Context, ro graph.ReadOptions, id uint32, slots []graph.Slot, emit PositionFunc,
) error {
	hasSplit := func() bool {
		return slices.ContainsFunc(slots, func(s graph.Slot) bool { return r.meta.ShardOf(s) != id })
	}

	var head graph.ShardHead
	positions := make([]graph.Position, len(slots))
	err := r.readShard(ctx, id, readKind(ro), hasSplit, func(ctx context.Context, s Service) (err error) {
		head, err = s.LastChanges(ctx, ro, id, slots, positions)
		return err
	})
	if graph.CanRetryRead(err) && hasSplit() {
		return r.lastChanges(ctx, ro, slots, emit)
	}
	if err != nil {
		return err
	}

	for i, s := range slots {
		emit(s, head, positions[i])
	}
	return nil
}

// Watch streams the committed changes of all shards to emit. See [watch.Hub.Watch].
func (r *Router) Watch(ctx context.Context, q watch.Query, emit func(watch.Batch) error) error {
	return r.hub.Watch(ctx, q, emit)
}

// SyncSchema updates this node's schema to at least the one that the last completed schema change
// has installed. It takes a round trip. Ordinary reads and writes do not need it, because
// their own responses carry a newer schema.
func (r *Router) SyncSchema(ctx context.Context) error {
	return r.LastChanges(ctx, []graph.Slot{0}, func(graph.Slot, graph.ShardHead, graph.Position) {})
}

// schemaPollInterval is the time between the checks of AwaitSchema.
const schemaPollInterval = 20 * time.Millisecond

// AwaitSchema waits until every shard has applied the schema with the given version, or a later one.
func (r *Router) AwaitSchema(ctx context.Context, version uint64) error {
	for {
		owners := r.meta.Owners()
		var slots []graph.Slot
		for _, desc := range owners {
			slots = append(slots, desc.First, desc.Last) // The last slot reveals a split.
		}

		var behind atomic.Bool
		err := r.LastChanges(ctx, slots, func(_ graph.Slot, head graph.ShardHead, _ graph.Position) {
			if head.SchemaVersion < version {
				behind.Store(true)
			}
		})
		if err != nil {
			return err
		}

		if !behind.Load() && slices.Equal(owners, r.meta.Owners()) {
			return nil
		}
		if err := wait.Sleep(ctx, schemaPollInterval); err != nil {
			return err
		}
	}
}
