package router

import (
	"context"
	"slices"
)

// Regions describes the regions of a cluster. In a cluster without regions, no node is remote or a standby.
type Regions interface {
	// IsStandby reports whether this node is outside the primary region.
	IsStandby() bool
	// IsRemote reports whether a node is in another region than this one.
	IsRemote(node string) bool
	// IsUnreachable reports whether a node has not answered its last probe. It must not block.
	IsUnreachable(node string) bool
}

type noRegions struct{}

func (noRegions) IsStandby() bool           { return false }
func (noRegions) IsRemote(string) bool      { return false }
func (noRegions) IsUnreachable(string) bool { return false }

const (
	// standbyAttempts is the number of attempts that a read in a standby region makes before it asks the leader.
	// They let it try each copy in the region, or wait for one to reach its token.
	standbyAttempts = 3
	// cutOffAttempts is the number of attempts after which a read fails while no voter is reachable.
	cutOffAttempts = 5
	// lateAttempt is the first attempt that may leave the region for a copy that is missing, or not ready, only
	// for a moment. It starts after about 130 ms.
	lateAttempt = 8
)

// IsStandby reports whether this node is outside the primary region.
func (r *Router) IsStandby() bool { return r.cfg.Regions.IsStandby() }

// isCutOff reports whether this node is in a standby region and can reach no voter of any shard.
func (r *Router) isCutOff() bool {
	isReachable := func(node string) bool { return node == r.cfg.Self || !r.cfg.Regions.IsUnreachable(node) }
	return r.IsStandby() && r.allShards(&r.cutOff, func(shard uint32) bool {
		return !slices.ContainsFunc(r.cfg.Replicas(shard), isReachable)
	})
}

// chooseInStandby returns the node for an attempt of a read that any replica may serve, or "" for the leader.
func (r *Router) chooseInStandby(shard uint32, attempt int) string {
	switch {
	case r.isCutOff():
		return r.chooseInRegion(shard, attempt)
	case attempt < standbyAttempts:
		return r.chooseReplica(shard)
	case attempt%2 != standbyAttempts%2 && r.knownLeader(shard) == "": // The voters may have lost their quorum.
		return r.chooseInRegion(shard, attempt/2)
	}
	return ""
}

// chooseInRegion returns a reachable node of this region with a replica of a shard, however stale, or "" if there
// is none. Consecutive turns yield all such nodes. Turn 0 yields this node if it is one of them.
func (r *Router) chooseInRegion(shard uint32, turn int) string {
	nodes := slices.DeleteFunc(r.allReplicas(shard), func(node string) bool {
		return node != r.cfg.Self && (r.cfg.Regions.IsRemote(node) || r.cfg.Regions.IsUnreachable(node))
	})
	if len(nodes) == 0 {
		return ""
	}

	// Routers without a replica start at different nodes, so that they do not all load the same one.
	first := slices.Index(nodes, r.cfg.Self)
	if first < 0 {
		first = r.spread
	}
	return nodes[(first+turn)%len(nodes)]
}

// readFrom makes one attempt of a read on a node. It counts the request if it leaves the region.
func (r *Router) readFrom(ctx context.Context, node string, read func(context.Context, Service) error) error {
	if node != r.cfg.Self && r.cfg.Regions.IsRemote(node) {
		r.readCounters.crossRegion.Add(1)
	}

	s, err := r.service(node)
	if err != nil {
		return err
	}
	return runAttempt(ctx, kindLocalRead, func(ctx context.Context) error { return read(ctx, s) })
}
