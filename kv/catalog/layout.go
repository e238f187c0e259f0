package catalog

import (
	"slices"
)

// balancePercent is how far the copies on a node may be from the mean, in per cent.
// Where that is less than one copy, the next whole numbers are allowed. Within it
// nothing is moved: a copy that moves costs its whole size in disk and network.
const balancePercent = 5

// ClusterStatus is what is known about nodes and shards beside the map.
type ClusterStatus struct {
	// Unreachable are the nodes that do not answer now. They are given nothing, and shards
	// with a copy there are not moved for balance.
	Unreachable map[string]bool
	// Dead are the nodes that have not answered for longer than the delay after which
	// their copies are made elsewhere. They need not be in Away too.
	Dead map[string]bool
	// LowDisk are the nodes that are below their disk reserve. They reject writes to the shards
	// that they lead.
	LowDisk map[string]bool
	// Leaders are the nodes that lead shards, as far as known.
	Leaders map[uint32]string
	// Blocked are the shards of which no copy can be begun for now, and why. Nothing is planned for
	// them, and a move to a new copy is given up, so that others have their turn.
	Blocked map[uint32]string
}

func (s ClusterStatus) isReachable(node string) bool { return !s.Unreachable[node] && !s.Dead[node] }

// layout is a map being rearranged: where the copies will be when all moves under way
// and all steps planned so far are made.
type layout struct {
	status        ClusterStatus
	replication   int // copies of a shard
	eligibleNodes int // nodes where copies may stay
	nodes         []nodeLoad
	zones         []zone
	maxPerZone    int         // copies of a shard that one zone may hold
	shards        []placement // the shards in the order of the map, then the catalog's group
	// Those that steps can help, with the fewest answering copies first, and among equals the
	// catalog: it is small, and all others wait for it if it is lost.
	byUrgency []int

	plan Plan
}

// nodeLoad is a node, as a place for copies.
type nodeLoad struct {
	node      *Node
	zone      int   // -1 unless home
	eligible  bool  // an active storage node that is not dead: copies may stay
	available bool  // a home that answers: copies may come
	shards    []int // places in spreads of the copies here, without the catalog's
	lo        int   // copies that it should have at least, and at most
	hi        int
}

type zone struct {
	name  string
	nodes int
}

// placement is a shard, as the set of its copies.
type placement struct {
	shard        *Shard
	nodes        []int // places
	isCatalog    bool  // the catalog's group: too small to count
	live         int   // copies on nodes that answer, before any move
	busy         bool  // a move is under way, or the quorum is lost: no step helps now
	allReachable bool  // every copy is on a node that answers
}

func newLayout(m *Map, status ClusterStatus) *layout {
	l := &layout{status: status, replication: m.Replication}
	l.addNodes(m)
	l.limitZones()
	index := make(map[string]int, len(m.Nodes))
	for i := range m.Nodes {
		index[m.Nodes[i].ID] = i
	}
	l.shards = make([]placement, 0, len(m.Shards)+1)
	for i := range m.Shards {
		l.addShard(&m.Shards[i], index)
	}
	if m.Version > 0 {
		l.addShard(&m.Catalog, index)
	}
	l.sortByUrgency()
	l.setBands()
	return l
}

func (l *layout) sortByUrgency() {
	for k := range l.shards {
		if !l.shards[k].busy {
			l.byUrgency = append(l.byUrgency, k)
		}
	}
	order := func(p *placement) int {
		if p.isCatalog {
			return 2 * p.live
		}
		return 2*p.live + 1
	}
	slices.SortStableFunc(l.byUrgency, func(a, b int) int { return order(&l.shards[a]) - order(&l.shards[b]) })
}

func (l *layout) addNodes(m *Map) {
	l.nodes = make([]nodeLoad, len(m.Nodes))
	for i := range m.Nodes {
		n := &m.Nodes[i]
		p := &l.nodes[i]
		*p = nodeLoad{node: n, zone: -1, eligible: n.Storage && n.State == Active && !l.status.Dead[n.ID]}
		if !p.eligible {
			continue
		}
		p.available = l.status.isReachable(n.ID)
		p.zone = slices.IndexFunc(l.zones, func(z zone) bool { return z.name == n.Zone })
		if p.zone < 0 {
			p.zone = len(l.zones)
			l.zones = append(l.zones, zone{name: n.Zone})
		}
		l.zones[p.zone].nodes++
		l.eligibleNodes++
	}
}

// limitZones finds the smallest number of copies a zone with which all copies of a
// shard have room: the loss of a zone then takes as few as can be.
func (l *layout) limitZones() {
	replicas := min(l.replication, l.eligibleNodes)
	for l.maxPerZone = 1; ; l.maxPerZone++ {
		capacity := 0
		for _, z := range l.zones {
			capacity += min(l.maxPerZone, z.nodes)
		}
		if capacity >= replicas {
			return
		}
	}
}

func (l *layout) addShard(s *Shard, index map[string]int) {
	p := placement{shard: s, isCatalog: s.ID == CatalogShard, live: reachableReplicas(s, l.status)}
	for _, r := range s.Replicas {
		p.nodes = append(p.nodes, index[r.Node])
	}
	p.allReachable = p.live == len(s.Replicas)
	if len(s.Replicas) > 0 && p.live < quorum(len(s.Replicas)) {
		p.busy = true
		l.plan.Stuck = append(l.plan.Stuck, StuckShard{Shard: s.ID, Message: lostQuorumMessage(s, l.status)})
	}
	reason, blocked := l.status.Blocked[s.ID]
	if blocked {
		p.busy = true
		l.plan.Stuck = append(l.plan.Stuck, StuckShard{Shard: s.ID, Message: ShardName(s.ID) + ": " + reason})
	}
	if s.Moving != nil {
		p.busy = true
		l.addMove(&p, index, blocked)
	}
	l.shards = append(l.shards, p)
	for _, i := range p.nodes {
		l.addReplica(i, len(l.shards)-1)
	}
}

// addMove counts the move of a shard as made, unless its target is lost or takes no copy.
func (l *layout) addMove(p *placement, index map[string]int, blocked bool) {
	v := p.shard.Moving
	unusable := func(node string) bool { return node != "" && (blocked || !l.nodes[index[node]].eligible) }
	if unusable(v.To) || unusable(v.Next) {
		l.plan.Cancel = append(l.plan.Cancel, p.shard.ID)
		return
	}
	if v.From != "" {
		p.nodes = slices.DeleteFunc(p.nodes, func(i int) bool { return i == index[v.From] })
	}
	if v.To != "" {
		p.nodes = append(p.nodes, index[v.To])
	}
	if v.Next != "" {
		p.nodes = append(p.nodes, index[v.Next])
	}
}

func quorum(voters int) int { return voters/2 + 1 }

// addReplica notes that place i has a copy of spread k.
func (l *layout) addReplica(i, k int) {
	if !l.shards[k].isCatalog {
		l.nodes[i].shards = append(l.nodes[i].shards, k)
	}
}

// addStep plans a move of spread k and makes it in the layout; a place of -1 is none.
func (l *layout) addStep(k, from, to int, reason Reason) {
	p := &l.shards[k]
	s := Step{Shard: p.shard.ID, Reason: reason}
	if from >= 0 {
		s.From = l.nodes[from].node.ID
		p.nodes = slices.DeleteFunc(p.nodes, func(i int) bool { return i == from })
		shards := &l.nodes[from].shards
		*shards = slices.DeleteFunc(*shards, func(j int) bool { return j == k })
	}
	if to >= 0 {
		s.To = l.nodes[to].node.ID
		p.nodes = append(p.nodes, to)
		l.addReplica(to, k)
	}
	l.plan.Steps = append(l.plan.Steps, s)
}

// targetReplicas is how many copies a shard that has n should have. Where nodes are too few it
// stays odd: a second voter adds a second node that must not fail. A node that fails
// is no reason to want fewer.
func (l *layout) targetReplicas(n int) int {
	target := l.replication
	if target > l.eligibleNodes {
		target = l.eligibleNodes - (l.eligibleNodes+1)%2
	}
	return max(target, min(n, l.replication))
}

// countInZone counts the copies of p in a zone, without the one at place skip.
func (l *layout) countInZone(p *placement, zone, skip int) int {
	n := 0
	for _, i := range p.nodes {
		if i != skip && l.nodes[i].zone == zone {
			n++
		}
	}
	return n
}

// isLeader reports whether the copy of p at place i leads, or would by the map alone.
func (l *layout) isLeader(p *placement, i int) bool {
	if leader, known := l.status.Leaders[p.shard.ID]; known {
		return leader == l.nodes[i].node.ID
	}
	return len(p.nodes) > 0 && p.nodes[0] == i
}

// setBands says how many copies each home should have: its share of all, where a zone
// has no more than it may hold of each shard.
func (l *layout) setBands() {
	total, shards := 0, 0
	for i := range l.shards {
		if p := &l.shards[i]; !p.isCatalog {
			total += l.targetReplicas(len(p.nodes))
			shards++
		}
	}
	shares := l.shares(total, shards)
	for i := range l.nodes {
		if p := &l.nodes[i]; p.eligible {
			p.lo, p.hi = band(shares[p.zone].replicas, shares[p.zone].nodes)
		}
	}
}

// share is the copies that belong on a number of homes.
type share struct{ replicas, nodes int }

// shares divides copies over the zones by their homes. A zone that would hold more
// than it may is given that, and the others share the rest.
func (l *layout) shares(total, shards int) []share {
	shares := make([]share, len(l.zones))
	eligible := l.eligibleNodes
	for full := true; full; {
		full = false
		for i, z := range l.zones {
			capacity := shards * min(l.maxPerZone, z.nodes)
			if shares[i].nodes == 0 && total*z.nodes > capacity*eligible {
				shares[i] = share{capacity, z.nodes}
				total, eligible, full = total-capacity, eligible-z.nodes, true
			}
		}
	}
	for i := range shares {
		if shares[i].nodes == 0 {
			shares[i] = share{total, eligible}
		}
	}
	return shares
}

// band is the range in which a count of total over n is balanced.
func band(total, n int) (lo, hi int) {
	down := func(a, b int) int { return a / b }
	up := func(a, b int) int { return (a + b - 1) / b }
	lo = min(down(total, n), up(total*(100-balancePercent), n*100))
	hi = max(up(total, n), down(total*(100+balancePercent), n*100))
	return lo, hi
}

// pickTarget returns the best place for one more copy of spread k, not counting the copy at
// place skip; -1 where there is none. A place in a zone that has enough copies of the
// shard is taken only where strict is false and nothing else is left.
func (l *layout) pickTarget(k, skip int, strict bool) int {
	p := &l.shards[k]
	best, bestLegal, bestLoad, bestMix := -1, false, 0, uint64(0)
	for i := range l.nodes {
		c := &l.nodes[i]
		if !c.available || slices.Contains(p.nodes, i) {
			continue
		}
		legal := l.countInZone(p, c.zone, skip) < l.maxPerZone
		if strict && !legal {
			continue
		}
		load, mixed := len(c.shards)-c.lo, mix(uint64(p.shard.ID)<<32|uint64(i))
		switch {
		case best < 0, legal && !bestLegal,
			legal == bestLegal && (load < bestLoad || load == bestLoad && mixed < bestMix):
			best, bestLegal, bestLoad, bestMix = i, legal, load, mixed
		}
	}
	return best
}

// mix scatters its argument (the finalizer of splitmix64): equal places are taken in
// another order for each shard, so that the copies of one node's shards lie on many
// nodes, and many help to replace it.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
