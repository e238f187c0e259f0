package catalog

import (
	"fmt"
	"slices"
)

// Plan lists the replica moves that a cluster needs. Moves in progress are treated as finished, so
// planning again while a plan is being executed yields only the remaining steps.
type Plan struct {
	// Cancel lists the shards whose move cannot finish, for example because its target is dead.
	Cancel []uint32
	// Steps lists the moves, most urgent first. Steps for the same shard must run in order.
	Steps []Step
	// Stuck lists the shards that need operator action.
	Stuck []StuckShard
}

// Step is a planned replica move. From, To and Next have the same meaning as in Move. If Next names
// a node, the step after this one in the plan adds a replica there.
type Step struct {
	Shard          uint32
	From, To, Next string
	Reason         Reason
}

// StuckShard explains why the planner cannot fix a shard, and what an operator can do.
type StuckShard struct {
	Shard   uint32
	Message string
}

// Reason is the purpose of a step. Lower values are more urgent.
type Reason int

// Reasons for a step.
const (
	ReasonDeadNode        Reason = iota + 1 // the source node is dead
	ReasonUnderReplicated                   // the shard has too few replicas
	ReasonDrain                             // the source node is draining
	ReasonRegion                            // the source node is in a standby region
	ReasonOverReplicated                    // the shard has too many replicas
	ReasonZoneSpread                        // one zone has too many of the shard's replicas
	ReasonBalance                           // the source node has too many replicas, or the target too few
)

func (r Reason) String() string {
	return [...]string{"?", "replace a dead node", "under-replicated", "drain", "move to the primary region",
		"over-replicated", "spread over zones", "balance"}[max(0, min(int(r), int(ReasonBalance)))]
}

// MakePlan returns the steps needed to replace dead nodes, fix replica counts, move replicas off
// draining nodes and out of standby regions, spread replicas across zones and balance the nodes. It
// places only voters, and is deterministic.
func MakePlan(m *Map, status ClusterStatus) Plan {
	l := newLayout(m, status)
	l.repair()
	l.balance()
	return l.plan
}

func (l *layout) repair() {
	// The order of the passes is the order of the steps, and so decides which moves start first. Shards that lack a
	// copy are the closest to losing their quorum.
	l.evacuate(ReasonDeadNode, func(p *nodeLoad) bool {
		return l.status.Dead[p.node.ID] || !p.node.IsStorageMember() || p.node.State == Leaving
	})
	for _, k := range l.byUrgency {
		l.grow(k)
	}

	l.evacuate(ReasonDrain, func(p *nodeLoad) bool { return p.node.IsDraining() })
	l.evacuate(ReasonRegion, func(p *nodeLoad) bool { return p.standby })

	for _, k := range l.byUrgency {
		for p := &l.shards[k]; len(p.nodes) > l.replication; {
			l.addStep(k, l.pickSurplus(k), -1, ReasonOverReplicated)
		}
	}

	for _, k := range l.byUrgency {
		l.spreadAcrossZones(k)
	}
}

// grow adds the missing replicas of shard k.
func (l *layout) grow(k int) {
	p := &l.shards[k]
	single := len(p.nodes) == 1
	first := len(l.plan.Steps)
	for len(p.nodes) < l.targetReplicas(len(p.nodes)) {
		if n := len(p.nodes); n%2 == 1 && n+1 < l.targetReplicas(n) && l.countTargets(p) < 2 {
			l.reportStuck(p.shard, fmt.Sprintf(
				"%s stays at %d of %d replicas until two more nodes are available, "+
					"because adding one would not improve fault tolerance",
				ShardName(p.shard.ID), n, l.targetReplicas(n)))
			return
		}

		to := l.pickTarget(k, -1, false)
		if to < 0 {
			l.reportNoTarget(k)
			return
		}

		l.addStep(k, -1, to, ReasonUnderReplicated)
		if single && len(p.nodes) == 3 {
			l.plan.Steps[first].Next = l.nodes[to].node.ID
		}
	}
}

// countTargets returns how many nodes could receive a new replica of the shard that p describes.
func (l *layout) countTargets(p *placement) int {
	n := 0
	for i := range l.nodes {
		if l.nodes[i].available && !slices.Contains(p.nodes, i) {
			n++
		}
	}
	return n
}

// evacuate moves all replicas off each node that matches the given predicate.
func (l *layout) evacuate(reason Reason, leaves func(p *nodeLoad) bool) {
	leaving := make([]bool, len(l.nodes))
	for i := range l.nodes {
		leaving[i] = leaves(&l.nodes[i])
	}

	for _, k := range l.byUrgency {
		for _, from := range l.leaderLast(&l.shards[k]) {
			if leaving[from] && !l.moveOff(k, from, reason) {
				break
			}
		}
	}
}

// leaderLast returns the nodes of p in the order in which to move replicas off them. Moving the leader last
// needs only one leadership transfer, however many replicas move.
func (l *layout) leaderLast(p *placement) []int {
	nodes := slices.Clone(p.nodes)
	i := slices.IndexFunc(nodes, func(i int) bool { return l.status.Leaders[p.shard.ID] == l.nodes[i].node.ID })
	if i < 0 {
		return nodes
	}

	leader := nodes[i]
	return append(slices.Delete(nodes, i, i+1), leader)
}

// moveOff moves a replica of shard k off a node. If the shard has too many replicas, it removes the
// replica instead. It reports whether it succeeded.
func (l *layout) moveOff(k, from int, reason Reason) bool {
	to := -1
	if n := len(l.shards[k].nodes); n <= l.targetReplicas(n) {
		if to = l.pickTarget(k, from, false); to < 0 {
			l.reportNoTarget(k)
			return false
		}
	}

	l.addStep(k, from, to, reason)
	return true
}

func (l *layout) reportNoTarget(k int) {
	s := l.shards[k].shard
	l.reportStuck(s, fmt.Sprintf(
		"%s: no node can take a replica: each of the %d active storage nodes%s already has one or is unreachable. "+
			"Add a storage node, or lower the replication factor",
		ShardName(s.ID), l.eligibleNodes, inRegion(l.primaryRegion)))
}

func (l *layout) reportStuck(s *Shard, message string) {
	l.plan.Stuck = append(l.plan.Stuck, StuckShard{Shard: s.ID, Message: message})
}

// ShardName returns "shard N" or "the catalog", for use in messages.
func ShardName(id uint32) string {
	if id == CatalogShard {
		return "the catalog"
	}
	return fmt.Sprintf("shard %d", id)
}

// pickSurplus chooses which replica of shard k to remove. It prefers one on an unavailable node,
// then one in the zone with the most replicas of the shard, then one on the fullest node, and
// finally a follower over the leader.
func (l *layout) pickSurplus(k int) int {
	p := &l.shards[k]
	rank := func(i int) [4]int {
		c := &l.nodes[i]
		r := [4]int{0, l.countInZone(p, c.zone, -1), len(c.shards) - c.lo, 0}
		if !c.available {
			r[0] = 1
		}
		if !l.isLeader(p, i) {
			r[3] = 1
		}
		return r
	}
	return slices.MaxFunc(p.nodes, func(a, b int) int {
		ra := rank(a)
		rb := rank(b)
		return slices.Compare(ra[:], rb[:])
	})
}

// spreadAcrossZones moves replicas of shard k out of zones that hold more than maxPerZone of them.
// Dead and draining nodes all count as zone -1. That causes no extra moves, because the planner has
// already moved every replica that it can off those nodes.
func (l *layout) spreadAcrossZones(k int) {
	p := &l.shards[k]
	for p.allReachable {
		from := -1
		for _, i := range p.nodes {
			if l.countInZone(p, l.nodes[i].zone, -1) > l.maxPerZone && (from < 0 || l.preferToMove(p, i, from)) {
				from = i
			}
		}
		if from < 0 {
			return
		}

		// The choice is strict, because a move to another full zone would fix nothing, and the loop might not end.
		to := l.pickTarget(k, from, true)
		if to < 0 {
			return
		}
		l.addStep(k, from, to, ReasonZoneSpread)
	}
}

// preferToMove reports whether it is better to move the shard's replica off node a than off node b.
func (l *layout) preferToMove(p *placement, a, b int) bool {
	if la, lb := l.isLeader(p, a), l.isLeader(p, b); la != lb {
		return lb
	}
	return len(l.nodes[a].shards)-l.nodes[a].lo > len(l.nodes[b].shards)-l.nodes[b].lo
}
