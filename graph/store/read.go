package store

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/ranking"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/background"
)

// A Reader serves reads from the local replicas. Methods that take ReadOptions return a consistency
// token. A later read that presents the token sees data that is at least as recent.
type Reader struct {
	meta             *graph.Metadata
	replicas         *replica.Set
	transport        *replica.Transport
	rankings         *ranking.Service
	callers          *background.Callers
	tokenWaitTimeout time.Duration
	maxStaleness     time.Duration
	txns             sync.Pool // of *readTxn, so that a read does not allocate its buffers
	newestTimes      sync.Pool // of *newestTimes
}

// forEachList opens each list and passes it to the callback. It returns one consistency token that
// covers all the lists.
func (r *Reader) forEachList(
	ctx context.Context, opts graph.ReadOptions, keys []graph.ListKey, read func(i int, list *edgelist.List) error,
) (*graph.Token, error) {
	tx := r.newReadTxn(opts, nil)
	defer tx.close()

	schema := r.meta.Schema()
	for i, key := range keys {
		key, err := resolveList(schema, key)
		if err != nil {
			return nil, err
		}

		list, err := tx.openList(ctx, key)
		if err != nil {
			return nil, err
		}
		if err := read(i, list); err != nil {
			return nil, tx.listError(err, key)
		}
	}

	return tx.finish()
}

// errSchemaDiffers means that the requesting node's schema has an edge type ID that this node's
// schema lacks. It is retryable, because valid reads encounter it briefly after a destination type
// is added or dropped.
var errSchemaDiffers = fmt.Errorf("a schema change has not reached all nodes yet: %w", graph.ErrNotFresh)

// resolveList is like Schema.Resolve, but returns errSchemaDiffers for an unknown edge type.
func resolveList(schema *graph.Schema, key graph.ListKey) (graph.ListKey, error) {
	key, err := schema.Resolve(key)
	if err != nil {
		if _, known := schema.EdgeTypeByID(key.Type); !known {
			err = errSchemaDiffers
		}
	}
	return key, err
}

// lookupHealthy returns the local replica of a shard. It returns an error if the replica has failed.
func (r *Reader) lookupHealthy(id uint32) (*replica.Replica, error) {
	rep, err := r.replicas.Lookup(id)
	if err != nil {
		return nil, err
	}
	if group := rep.Group(); group != nil && group.Fault() != nil {
		return nil, fmt.Errorf("shard %d: %w: %w", id, kv.ErrReplicaFailed, group.Fault())
	}
	return rep, nil
}

// checkLevel returns an error if the replica cannot currently serve a read at the given consistency level.
// Every read needs this check first, because the router may fall back to an arbitrary replica.
func (r *Reader) checkLevel(
	ctx context.Context, rep *replica.Replica, level graph.ReadLevel, maxStaleness time.Duration,
) error {
	switch {
	case level == graph.Linearizable:
		return rep.ReadIndex(ctx)
	case rep.Leads():
		if !rep.Group().WasPaused() {
			return nil
		}
		return rep.ReadIndex(ctx) // Another node may have been elected while the process was paused.
	case r.replicas.CanServeStale(rep.ID):
		return nil
	case maxStaleness > 0 && r.replicas.IsWithin(rep.ID, maxStaleness):
		return nil
	}
	return r.errTooStale(rep.ID)
}

// outboxEnds calls Transport.OutboxEnds, limited to tokenWaitTimeout. It reports a failure as graph.ErrNotFresh.
func (r *Reader) outboxEnds(ctx context.Context, id uint32, slot graph.Slot) ([]codec.StreamPosition, error) {
	ctx, cancel := context.WithTimeout(ctx, r.tokenWaitTimeout)
	defer cancel()

	ends, ok := r.transport.OutboxEnds(ctx, id, slot)
	if !ok {
		return nil, fmt.Errorf(
			"shard %d: cannot confirm that the inverse edges required by the consistency token have arrived: %w",
			id, graph.ErrNotFresh)
	}
	return ends, nil
}

// readReplicaWait is how long a read replica waits for the changes that a token requires. It covers
// the longest pause between the batches in which the leader sends them.
const readReplicaWait = 60 * time.Millisecond

// acquireView returns a view of the replica that has the required changes. The leader waits for them. So
// does a read replica, briefly, because committed changes are already on their way to it. A follower refers
// the read to the leader instead, because the followers of an idle shard learn of a commit tens of
// milliseconds late, which is much longer than a round trip.
func (r *Reader) acquireView(ctx context.Context, rep *replica.Replica, required view.Freshness) (*view.View, error) {
	requiresNothing := required.Position == 0 && len(required.Incoming) == 0
	if requiresNothing || rep.Leads() {
		return rep.Views.AcquireAt(ctx, r.tokenWaitTimeout, required)
	}

	v, err := rep.Views.AcquireAt(ctx, 0, required)
	group := rep.Group()
	if !errors.Is(err, graph.ErrNotFresh) || group == nil || !group.HasLeader() {
		return v, err
	}

	if group.IsLearner() && r.replicas.CanServeStale(rep.ID) {
		v, err = rep.Views.AcquireAt(ctx, readReplicaWait, required)
	}
	if errors.Is(err, graph.ErrNotFresh) {
		err = r.replicas.WithLeaderHint(rep.ID, fmt.Errorf("%w: %w", err, kv.ErrNotLeader))
	}
	return v, err
}

func (r *Reader) errTooStale(id uint32) error {
	return r.replicas.WithLeaderHint(id,
		fmt.Errorf("shard %d: the replica may be more than %v behind its leader: %w",
			id, r.maxStaleness, kv.ErrNotLeader))
}

// errNotServed returns the error for a slot that v's shard does not serve. The error identifies the
// slot's owner.
func (r *Reader) errNotServed(v *view.View, slot graph.Slot) error {
	return v.WithOwners(slot, r.replicas.WithLeaderHint(v.Shard,
		fmt.Errorf("shard %d does not currently serve slot %d: %w", v.Shard, slot, kv.ErrNotLeader)))
}

// referToLeader marks kv.ErrNotLeader as the refusal of a follower that is too old for only this read, so
// that the router keeps sending it other reads. It returns other errors unchanged.
func (r *Reader) referToLeader(id uint32, err error) error {
	if !errors.Is(err, kv.ErrNotLeader) {
		return err
	}
	return r.replicas.WithLeaderHint(id, fmt.Errorf("%w: %w", graph.ErrNotFresh, err))
}
