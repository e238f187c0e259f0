package router

import (
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"
)

const (
	// choiceDuration is how long a router sends a shard's reads to one replica before it moves on to the
	// next equally good one. Reads share a message only if they go to the same node.
	choiceDuration = 200 * time.Millisecond
	// avoidDuration is how long a node is the last choice for reads after it was slow or has failed.
	avoidDuration = 3 * time.Second
)

// remoteNode holds the state of the reads that go to one other node.
type remoteNode struct {
	id string
	// Batches of lookups have their own average, because other reads can be much smaller or larger.
	batchLatency, singleLatency meanLatency
	avoidUntil                  atomic.Int64 // time since Router.started
}

func (r *Router) remoteNode(id string) *remoteNode {
	n, ok := r.remotes.Load(id)
	if !ok {
		n, _ = r.remotes.LoadOrStore(id, &remoteNode{id: id})
	}
	return n.(*remoteNode)
}

func (r *Router) avoid(n *remoteNode) {
	n.avoidUntil.Store(int64(time.Since(r.started) + avoidDuration))
}

func (n *remoteNode) avoided(now time.Duration) bool { return int64(now) < n.avoidUntil.Load() }

// replicaChoice names the replica that currently gets a shard's remote reads.
type replicaChoice struct {
	node   *remoteNode
	number int
	end    time.Duration // time since Router.started
}

// chooseReplica returns the node for the first attempt of a read that any fresh replica can serve.
func (r *Router) chooseReplica(shard uint32) string {
	if r.ServesShard(shard) {
		return r.cfg.Self
	}

	// The choice lasts for a while, so that concurrent reads go to the same node and can share messages.
	now := time.Since(r.started)
	choice := r.choices[shard].Load()
	if choice != nil && now < choice.end && !choice.node.avoided(now) {
		return choice.node.id
	}

	// Equally good replicas take turns, which spreads the load over time.
	number := rand.IntN(1 << 16) // Routers must not all start with the same replica.
	if choice != nil {
		number = choice.number + 1
	}

	best := r.bestReplicas(shard, r.allReplicas(shard), "")
	if len(best) == 0 {
		return r.chooseNode(shard, 0, kindLeaderRead)
	}

	node := best[number%len(best)]
	r.choices[shard].Store(&replicaChoice{node: node, number: number, end: now + choiceDuration})
	return node.id
}

// chooseHedge returns another node for a read that slow has not answered, or "" if there is none. A read
// that needs a recent write goes to a voter, because read replicas get writes later. A hedge never takes a read
// out of this region.
func (r *Router) chooseHedge(shard uint32, slow string, recent bool) string {
	candidates := r.cfg.Replicas(shard)
	if !recent {
		candidates = r.allReplicas(shard)
	}
	if !r.cfg.Regions.IsRemote(slow) {
		candidates = slices.DeleteFunc(slices.Clone(candidates), r.cfg.Regions.IsRemote)
	}
	return r.chooseAmongBest(shard, candidates, slow)
}

// chooseAmongBest returns a random one of the bestReplicas, or "" if there is none.
func (r *Router) chooseAmongBest(shard uint32, candidates []string, except string) string {
	best := r.bestReplicas(shard, candidates, except)
	if len(best) == 0 {
		return ""
	}
	return best[rand.IntN(len(best))].id
}

// chooseReadReplica returns a node with a read replica of a shard, or "" if there is none. After trying
// this node, it chooses at random, because any of them may be the only one that is recent enough.
func (r *Router) chooseReadReplica(shard uint32, attempt int) string {
	nodes := r.readReplicas(shard)

	// A copy in this region may be missing only for a moment, so the early attempts do not leave the region.
	if attempt < lateAttempt {
		nodes = slices.DeleteFunc(slices.Clone(nodes), r.cfg.Regions.IsRemote)
	}

	if len(nodes) == 0 {
		return ""
	}
	if attempt == fastAttempts && slices.Contains(nodes, r.cfg.Self) {
		return r.cfg.Self
	}
	return nodes[rand.IntN(len(nodes))]
}

func (r *Router) readReplicas(shard uint32) []string {
	if r.cfg.ReadReplicas == nil {
		return nil
	}
	return r.cfg.ReadReplicas(shard)
}

func (r *Router) allReplicas(shard uint32) []string {
	return slices.Concat(r.cfg.Replicas(shard), r.readReplicas(shard))
}

// These penalties rank the replicas of a shard. Each outweighs all smaller ones together.
const (
	penaltyLeader = 1 << iota
	penaltyOtherZone
	penaltyAvoided
	penaltyOtherRegion
	penaltyUnreachable
)

// bestReplicas returns the candidates with the lowest penalty, other than this node and except.
func (r *Router) bestReplicas(shard uint32, candidates []string, except string) (best []*remoteNode) {
	now := time.Since(r.started)
	leader := r.knownLeader(shard)
	lowest := math.MaxInt
	for _, id := range candidates {
		if id == r.cfg.Self || id == except {
			continue
		}

		node := r.remoteNode(id)
		penalty := 0

		// Followers are preferred, because the leader also serves the writes and the linearizable reads.
		if id == leader {
			penalty += penaltyLeader
		}
		if r.cfg.Zone != nil && r.cfg.Zone(id) != r.cfg.Zone(r.cfg.Self) {
			penalty += penaltyOtherZone
		}
		if node.avoided(now) {
			penalty += penaltyAvoided
		}
		if r.cfg.Regions.IsRemote(id) {
			penalty += penaltyOtherRegion
		}
		if r.cfg.Regions.IsUnreachable(id) {
			penalty += penaltyUnreachable
		}

		if penalty < lowest {
			lowest = penalty
			best = best[:0]
		}
		if penalty == lowest {
			best = append(best, node)
		}
	}

	return best
}
