package catalog

import (
	"fmt"
	"slices"
)

// Plan is what to do about the copies of a cluster, worked out from a map and what is
// known about its nodes. It is made anew whenever one of these changes: moves under
// way count as made, so a plan made in the middle of another is the rest of it.
type Plan struct {
	// Cancel are the shards whose move under way cannot end well: its target is dead,
	// draining or gone.
	Cancel []uint32
	// Steps are the moves to make, the most urgent first. A shard that occurs twice
	// takes its steps one after the other.
	Steps []Step
	// Stuck are the shards that no step can help.
	Stuck []StuckShard
}

// Step is one move to make: From, To and Next as in Move. A step with Next is followed by
// the step to that node.
type Step struct {
	Shard          uint32
	From, To, Next string
	Reason         Reason
}

// StuckShard says why a shard cannot be helped and what people can do.
type StuckShard struct {
	Shard   uint32
	Message string
}

// Reason says why a copy moves. Smaller is more urgent.
type Reason int

// The reasons of steps.
const (
	ReasonDeadNode        Reason = iota + 1 // its node is dead
	ReasonUnderReplicated                   // the shard has too few copies
	ReasonDrain                             // its node is to be emptied
	ReasonOverReplicated                    // the shard has too many copies
	ReasonZoneSpread                        // one zone has too many of the shard's copies
	ReasonBalance                           // its node has too many copies, or another too few
)

func (r Reason) String() string {
	return [...]string{"?", "replace the copy of a dead node", "more copies", "drain", "fewer copies", "spread over zones",
		"balance"}[max(0, min(int(r), int(ReasonBalance)))]
}

// MakePlan returns what is to be done about m: copies on dead nodes replaced, missing
// ones made, draining nodes emptied, copies spread over zones, and nodes balanced. It
// depends on its arguments alone.
func MakePlan(m *Map, status ClusterStatus) Plan {
	l := newLayout(m, status)
	l.repair()
	l.balance()
	return l.plan
}

func (l *layout) repair() {
	l.evacuate(ReasonDeadNode, func(p *nodeLoad) bool {
		return l.status.Dead[p.node.ID] || !p.node.Storage || p.node.State == Removed || p.node.State == Leaving
	})
	for _, k := range l.byUrgency {
		l.grow(k)
	}
	l.evacuate(ReasonDrain, func(p *nodeLoad) bool { return p.node.IsDraining() })
	for _, k := range l.byUrgency {
		for p := &l.shards[k]; len(p.nodes) > l.replication; {
			l.addStep(k, l.pickSurplus(k), -1, ReasonOverReplicated)
		}
	}
	for _, k := range l.byUrgency {
		l.spreadAcrossZones(k)
	}
}

// grow makes the copies that a shard lacks.
func (l *layout) grow(k int) {
	p := &l.shards[k]
	single, first := len(p.nodes) == 1, len(l.plan.Steps)
	for len(p.nodes) < l.targetReplicas(len(p.nodes)) {
		if n := len(p.nodes); n%2 == 1 && n+1 < l.targetReplicas(n) && l.countTargets(p) < 2 {
			l.plan.Stuck = append(l.plan.Stuck, StuckShard{Shard: p.shard.ID, Message: fmt.Sprintf(
				"%s stays at %d of %d copies until two more nodes can take one: with a single one more, one more node must not fail",
				ShardName(p.shard.ID), n, l.targetReplicas(n))})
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

// countTargets is how many nodes could take a copy of a shard now.
func (l *layout) countTargets(p *placement) int {
	n := 0
	for i := range l.nodes {
		if l.nodes[i].available && !slices.Contains(p.nodes, i) {
			n++
		}
	}
	return n
}

// evacuate moves all copies away from the places that must be left.
func (l *layout) evacuate(reason Reason, leaves func(p *nodeLoad) bool) {
	leaving := make([]bool, len(l.nodes))
	for i := range l.nodes {
		leaving[i] = leaves(&l.nodes[i])
	}
	for _, k := range l.byUrgency {
		for _, from := range slices.Clone(l.shards[k].nodes) {
			if leaving[from] && !l.moveOff(k, from, reason) {
				break
			}
		}
	}
}

// moveOff moves one copy of a shard away, or only gives it up where there are enough,
// and reports whether it could.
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
	l.plan.Stuck = append(l.plan.Stuck, StuckShard{Shard: s.ID, Message: fmt.Sprintf(
		"%s: no node can take a copy: %d active storage nodes are known and answer or did lately, and each one that answers has a copy. "+
			"Add a storage node, or lower the replication", ShardName(s.ID), l.eligibleNodes)})
}

func ShardName(id uint32) string {
	if id == CatalogShard {
		return "the catalog"
	}
	return fmt.Sprintf("shard %d", id)
}

// pickSurplus returns the copy of a shard that is given up first: on a node that does
// not answer, in the zone with most copies, on the fullest node, not the leader.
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
		ra, rb := rank(a), rank(b)
		return slices.Compare(ra[:], rb[:])
	})
}

// spreadAcrossZones moves copies of a shard out of zones that have too many of them. (Copies on
// places that are no home count as one zone: where they could not leave, nothing can.)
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
		to := l.pickTarget(k, from, true)
		if to < 0 {
			return
		}
		l.addStep(k, from, to, ReasonZoneSpread)
	}
}

// preferToMove reports whether the copy of p at place a is moved rather than that at b.
func (l *layout) preferToMove(p *placement, a, b int) bool {
	if la, lb := l.isLeader(p, a), l.isLeader(p, b); la != lb {
		return lb
	}
	return len(l.nodes[a].shards)-l.nodes[a].lo > len(l.nodes[b].shards)-l.nodes[b].lo
}
