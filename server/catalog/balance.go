package catalog

import (
	"cmp"
	"slices"
)

// balance brings each node's replica count into its target range [lo, hi]. It first moves replicas off the
// nodes above the range, and then onto the nodes below it, without pushing any other node out of range.
//
// If all moves are direct, their number is max(total excess, total deficit). Balancing two nodes in
// different zones takes an extra move through a third node if a direct move would put too many
// replicas of a shard in one zone. Within a zone, a direct move is always possible, because the
// fuller node has a shard that the emptier node lacks.
func (l *layout) balance() {
	l.setBands()
	for l.unload() || l.fill() {
	}
}

// unload moves replicas off the nodes that have too many, fullest first. It reports whether any moved.
func (l *layout) unload() bool {
	return l.fixWorstFirst(
		func(c *nodeLoad) int { return len(c.shards) - c.hi },
		func(from int) bool {
			return l.tryNodes(emptiestFirst, hasRoom, func(to int) bool { return l.moveOne(from, to) }) ||
				l.unloadIndirectly(from)
		})
}

// fill moves replicas to the nodes that have too few, emptiest first. It reports whether any moved.
func (l *layout) fill() bool {
	return l.fixWorstFirst(
		func(c *nodeLoad) int { return c.lo - len(c.shards) },
		func(to int) bool {
			return l.tryNodes(fullestFirst, hasSpare, func(from int) bool { return l.moveOne(from, to) }) ||
				l.fillIndirectly(to)
		})
}

func emptiestFirst(c *nodeLoad) int { return len(c.shards) - c.lo }
func fullestFirst(c *nodeLoad) int  { return c.lo - len(c.shards) }
func hasRoom(c *nodeLoad) bool      { return len(c.shards) < c.hi }
func hasSpare(c *nodeLoad) bool     { return len(c.shards) > c.lo }

// unloadIndirectly reduces a node's replica count with two moves through an intermediate node. It
// is used if a direct move would put too many replicas of a shard in one zone. It does not try
// longer chains, so a node occasionally keeps too many replicas.
func (l *layout) unloadIndirectly(from int) bool {
	targets := l.bestPerZone(emptiestFirst, hasRoom)
	for via := range l.nodes {
		if via == from || l.findMovable(from, via) < 0 {
			continue
		}
		for _, to := range targets {
			if l.moveOne(via, to) {
				return l.moveOne(from, via)
			}
		}
	}
	return false
}

// fillIndirectly increases a node's replica count with two moves through an intermediate node. See
// unloadIndirectly.
func (l *layout) fillIndirectly(to int) bool {
	sources := l.bestPerZone(fullestFirst, hasSpare)
	for via := range l.nodes {
		if via == to || l.findMovable(via, to) < 0 {
			continue
		}
		for _, from := range sources {
			if from != to && l.findMovable(from, via) >= 0 {
				return l.moveOne(via, to) && l.moveOne(from, via)
			}
		}
	}
	return false
}

// bestPerZone returns up to two available nodes per zone that satisfy the fits predicate,
// preferring a lower rank. The second node is a fallback in case the first already has a replica of
// the shard being moved.
func (l *layout) bestPerZone(rank func(*nodeLoad) int, fits func(*nodeLoad) bool) []int {
	var best []int
	taken := make([]int, len(l.zones))
	for _, i := range l.rankNodes(rank, fits) {
		if z := l.nodes[i].zone; taken[z] < 2 {
			taken[z]++
			best = append(best, i)
		}
	}
	return best
}

// fixWorstFirst repeatedly calls move for the available node that is furthest from its target
// replica count, as measured by the need function. It skips a node once move has failed for it, and
// stops when no remaining node needs a move.
func (l *layout) fixWorstFirst(need func(*nodeLoad) int, move func(i int) bool) (moved bool) {
	failed := make(map[int]bool)
	for {
		worst := -1
		for i := range l.nodes {
			c := &l.nodes[i]
			if !c.available || failed[i] || need(c) <= 0 {
				continue
			}
			if worst < 0 || need(c) > need(&l.nodes[worst]) {
				worst = i
			}
		}

		switch {
		case worst < 0:
			return moved
		case move(worst):
			moved = true
		default:
			failed[worst] = true
		}
	}
}

// tryNodes calls the try function on each available node that satisfies the fits predicate, lowest
// rank first, until a call succeeds. The first call almost always succeeds, so sorting the other
// nodes is deferred until that call fails.
func (l *layout) tryNodes(rank func(*nodeLoad) int, fits func(*nodeLoad) bool, try func(i int) bool) bool {
	first := -1
	for i := range l.nodes {
		c := &l.nodes[i]
		if !c.available || !fits(c) {
			continue
		}
		if first < 0 || rank(c) < rank(&l.nodes[first]) {
			first = i
		}
	}
	if first < 0 || try(first) {
		return first >= 0
	}

	return slices.ContainsFunc(l.rankNodes(rank, fits), func(i int) bool { return i != first && try(i) })
}

// rankNodes returns the available nodes that satisfy the fits predicate, lowest rank first.
func (l *layout) rankNodes(rank func(*nodeLoad) int, fits func(*nodeLoad) bool) (nodes []int) {
	for i := range l.nodes {
		if c := &l.nodes[i]; c.available && fits(c) {
			nodes = append(nodes, i)
		}
	}
	slices.SortStableFunc(nodes, func(a, b int) int { return cmp.Compare(rank(&l.nodes[a]), rank(&l.nodes[b])) })
	return nodes
}

// moveOne plans the move of one replica between two nodes, if possible.
func (l *layout) moveOne(from, to int) bool {
	k := l.findMovable(from, to)
	if k < 0 {
		return false
	}
	l.addStep(k, from, to, ReasonBalance)
	return true
}

// findMovable returns the index of a shard whose replica can move between the two nodes, or -1. It
// prefers follower replicas, because moving a leader also requires a leadership transfer.
func (l *layout) findMovable(from, to int) int {
	shards := l.nodes[from].shards
	if from == to || len(shards) == 0 || !l.nodes[from].available || !l.nodes[to].available {
		return -1
	}
	best := -1
	start := int(mix(uint64(from)<<32|uint64(to)) % uint64(len(shards)))
	for i := range shards {
		k := shards[(start+i)%len(shards)]
		if !l.canMove(k, from, to) {
			continue
		}
		best = k
		if !l.isLeader(&l.shards[k], from) {
			break
		}
	}
	return best
}

func (l *layout) canMove(k, from, to int) bool {
	p := &l.shards[k]
	if p.busy || !p.allReachable || slices.Contains(p.nodes, to) {
		return false
	}
	zone := l.nodes[to].zone
	return l.nodes[from].zone == zone || l.countInZone(p, zone, from) < l.maxPerZone
}
