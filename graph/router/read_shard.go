package router

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"

	"github.com/lianadb/liana/graph"
)

// readShard sends a read to a replica of one shard, and repeats it until it succeeds or awaitRetry gives up.
// isObsolete, if non-nil, ends the retries by reporting that the shard can no longer answer this read.
func (r *Router) readShard(
	ctx context.Context, shard uint32, kind requestKind, isObsolete func() bool,
	read func(context.Context, Service) error,
) error {
	first := rand.IntN(graph.MaxShards)
	var notReady error // of a replica that is still computing a ranking or the totals

	for retries := newRetrier(r.cfg.Timeout); ; {
		node := r.chooseNode(shard, retries.attempt, kind)
		if notReady != nil {
			node = cmp.Or(r.chooseInTurn(shard, first, retries.attempt), node)
		}

		inner, step := r.startSpan(ctx, node)
		err := r.readFrom(inner, node, read)
		step.End()

		if errors.Is(err, graph.ErrRankingNotReady) || errors.Is(err, graph.ErrTotalsNotReady) {
			notReady = err
		} else {
			if err != nil || kind == kindLeaderRead { // Otherwise a follower may have responded.
				r.observeResponse(shard, node, err)
			}
			if !graph.CanRetryRead(err) {
				return err
			}
		}

		// A replica that is still computing explains more than one that cannot be reached.
		if notReady != nil {
			err = notReady
		}

		if isObsolete != nil && isObsolete() {
			return err
		}
		if retry, err := r.awaitRetry(ctx, &retries, kind, err, r.outageOf(shard)); !retry {
			return err
		}
	}
}

// readFromLeader is readShard for a read that only the leader can serve, and that a split does not affect.
func (r *Router) readFromLeader(ctx context.Context, shard uint32, read func(context.Context, Service) error) error {
	return r.readShard(ctx, shard, kindLeaderRead, nil, read)
}

// chooseInTurn returns another replica of a shard for each attempt, or "" if there is none. It does not prefer the
// leader, which may be the replica that is not ready. first selects the voter with which the turns begin.
func (r *Router) chooseInTurn(shard uint32, first, attempt int) string {
	if r.IsStandby() && (attempt < lateAttempt || r.isCutOff()) {
		return r.chooseInRegion(shard, attempt)
	}

	voters := r.cfg.Replicas(shard)
	if len(voters) == 0 {
		return ""
	}
	return voters[(first+attempt)%len(voters)]
}
