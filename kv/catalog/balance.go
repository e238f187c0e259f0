package catalog

import (
	"cmp"
	"slices"
)

// balance moves copies from places above their band to places below the top of theirs,
// then from any place above the bottom of its band to those below theirs. Each move
// brings one place nearer to its band and takes none out of it, and as long as there
// is a place below its band the first kind goes there: the moves are as few as
// max(copies above the bands, copies missing below them), unless zones forbid the
// direct ones. Within a zone a direct move always exists: of two places the one with
// more copies has a shard that the other has not.
func (l *layout) balance() {
	l.setBands()
	for l.unload() || l.fill() {
	}
}

// unload relieves the places above their band, fullest first, as far as it can, and
// reports whether it moved anything.
func (l *layout) unload() bool {
	return l.fixWorstFirst(
		func(c *nodeLoad) int { return len(c.shards) - c.hi },
		func(from int) bool {
			return l.tryNodes(emptiestFirst, hasRoom, func(to int) bool { return l.moveOne(from, to) }) || l.unloadIndirectly(from)
		})
}

// fill brings copies to the places below their band, emptiest first.
func (l *layout) fill() bool {
	return l.fixWorstFirst(
		func(c *nodeLoad) int { return c.lo - len(c.shards) },
		func(to int) bool {
			return l.tryNodes(fullestFirst, hasSpare, func(from int) bool { return l.moveOne(from, to) }) || l.fillIndirectly(to)
		})
}

func emptiestFirst(c *nodeLoad) int { return len(c.shards) - c.lo }
func fullestFirst(c *nodeLoad) int  { return c.lo - len(c.shards) }
func hasRoom(c *nodeLoad) bool      { return len(c.shards) < c.hi }
func hasSpare(c *nodeLoad) bool     { return len(c.shards) > c.lo }

// unloadIndirectly relieves a place by way of a third one, where zones forbid the direct move:
// the place between gives one copy to a place that has room, and takes another.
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

// fillIndirectly is unloadIndirectly for a place that needs copies.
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

// bestPerZone returns the open places of the lowest rank that fit, two of each zone:
// the first may already have the copy that would come.
func (l *layout) bestPerZone(rank func(*nodeLoad) int, fits func(*nodeLoad) bool) []int {
	var all, best []int
	for i := range l.nodes {
		if c := &l.nodes[i]; c.available && fits(c) {
			all = append(all, i)
		}
	}
	slices.SortStableFunc(all, func(a, b int) int { return cmp.Compare(rank(&l.nodes[a]), rank(&l.nodes[b])) })
	taken := make([]int, len(l.zones))
	for _, i := range all {
		if z := l.nodes[i].zone; taken[z] < 2 {
			taken[z]++
			best = append(best, i)
		}
	}
	return best
}

// fixWorstFirst calls move for the open place with the greatest need until no place has any
// or move fails for all that do.
func (l *layout) fixWorstFirst(need func(*nodeLoad) int, move func(i int) bool) (moved bool) {
	failed := make(map[int]bool)
	for {
		worst := -1
		for i := range l.nodes {
			c := &l.nodes[i]
			if c.available && !failed[i] && need(c) > 0 && (worst < 0 || need(c) > need(&l.nodes[worst])) {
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

// tryNodes tries the open places that fit, by rank, until one succeeds. The first one
// nearly always does.
func (l *layout) tryNodes(rank func(*nodeLoad) int, fits func(*nodeLoad) bool, try func(i int) bool) bool {
	first := -1
	for i := range l.nodes {
		c := &l.nodes[i]
		if c.available && fits(c) && (first < 0 || rank(c) < rank(&l.nodes[first])) {
			first = i
		}
	}
	if first < 0 || try(first) {
		return first >= 0
	}
	var rest []int
	for i := range l.nodes {
		if c := &l.nodes[i]; i != first && c.available && fits(c) {
			rest = append(rest, i)
		}
	}
	slices.SortStableFunc(rest, func(a, b int) int { return cmp.Compare(rank(&l.nodes[a]), rank(&l.nodes[b])) })
	return slices.ContainsFunc(rest, try)
}

// moveOne moves one copy between two places, if there is one that may.
func (l *layout) moveOne(from, to int) bool {
	k := l.findMovable(from, to)
	if k < 0 {
		return false
	}
	l.addStep(k, from, to, ReasonBalance)
	return true
}

// findMovable returns the spread whose copy best moves between two places, or -1: one that
// does not lead, since a leader costs a handover too.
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
		if best = k; !l.isLeader(&l.shards[k], from) {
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
