package catalog

import (
	"cmp"
	"slices"
)

// balancePercent is how far a node's replica count may deviate from the mean before replicas are
// moved. The tolerated range is called the node's band. The range always includes the mean rounded
// down and the mean rounded up.
const balancePercent = 5

// ClusterStatus is the runtime information that the planner needs in addition to the map.
type ClusterStatus struct {
	// Unreachable holds the nodes that do not respond. They receive no new replicas, and shards with
	// a replica on them are not rebalanced.
	Unreachable map[string]bool
	// Dead holds the nodes that have been unreachable for so long that their replicas must be replaced.
	// Listing them in Unreachable as well is optional. The caller must limit how many nodes it declares dead.
	Dead map[string]bool
	// LowDisk holds the nodes whose free disk space is below the required minimum. They reject
	// writes to the shards that they lead.
	LowDisk map[string]bool
	// WrongClock holds the nodes whose clocks are far from the cluster time.
	WrongClock map[string]bool
	// Faulty holds the nodes whose replicas all report a problem, as they do if the disk is slow.
	Faulty map[string]bool
	// Leaders maps shard IDs to their leader nodes, if known.
	Leaders map[uint32]string
	// ShareLeader holds the shards that should have the same leader if they have the same replicas.
	ShareLeader map[uint32]bool
	// Promotable lists for each shard the nodes with a read replica that has caught up. They are the
	// first choice for a new voter, because they need no copy of the data.
	Promotable map[uint32][]string
	// Blocked maps each shard that currently cannot add a replica to the reason. The planner skips
	// these shards and cancels their unfinished replica additions, so that other shards can move.
	Blocked map[uint32]string
}

func (s ClusterStatus) isReachable(node string) bool { return !s.Unreachable[node] && !s.Dead[node] }

// layout is the assignment of replicas to nodes that will result once all current and planned moves
// have finished. It refers to nodes and shards by index.
type layout struct {
	status        ClusterStatus
	replication   int
	primaryRegion string
	eligibleNodes int
	nodes         []nodeLoad
	zones         []zone
	maxPerZone    int         // replicas of one shard allowed in one zone
	shards        []placement // in map order, followed by the catalog
	// byUrgency lists the shards that are free to move, those with the fewest reachable replicas first. In a
	// tie, the catalog shard comes first, because it is small and every move must be recorded in it.
	byUrgency []int

	plan Plan
}

// nodeLoad is a node and the replicas assigned to it.
type nodeLoad struct {
	node      *Node
	zone      int   // -1 unless eligible
	working   bool  // an active storage node that is not dead
	standby   bool  // see Map.IsStandby
	eligible  bool  // working and in the primary region, so it can keep voters
	available bool  // eligible and reachable, so it can receive replicas
	shards    []int // indexes into layout.shards, excluding the catalog
	lo        int   // The node is balanced if it has lo to hi replicas, inclusive.
	hi        int
}

type zone struct {
	name  string
	nodes int
}

// placement is a shard and the nodes assigned to it.
type placement struct {
	shard        *Shard
	nodes        []int // indexes into layout.nodes
	isCatalog    bool  // the catalog is too small to count as load
	live         int   // reachable replicas before any move
	busy         bool  // moving, blocked or without quorum
	allReachable bool
}

func newLayout(m *Map, status ClusterStatus) *layout {
	l := &layout{status: status, replication: m.Replication, primaryRegion: m.PrimaryRegion}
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
		*p = nodeLoad{
			node:    n,
			zone:    -1,
			working: n.Storage && n.State == Active && !l.status.Dead[n.ID],
			standby: m.isStandbyRegion(n.Region),
		}
		p.eligible = p.working && !p.standby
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

// limitZones sets maxPerZone, the limit on a shard's replicas in one zone, to the smallest value
// that still allows placing all replicas. This minimizes the effect of losing a zone.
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
		l.reportStuck(s, lostQuorumMessage(s, l.status))
	}

	reason, blocked := l.status.Blocked[s.ID]
	if blocked {
		p.busy = true
		l.reportStuck(s, ShardName(s.ID)+": "+reason)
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

// addMove updates the layout as if the shard's current move had finished. If a target node cannot
// take the replica, it plans to cancel the move instead. A move into a region that has become a standby
// continues, because canceling it would delete the target's copy.
func (l *layout) addMove(p *placement, index map[string]int, blocked bool) {
	v := p.shard.Moving
	unusable := func(node string) bool { return node != "" && (blocked || !l.nodes[index[node]].working) }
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

// addReplica counts shard k toward the load of node i.
func (l *layout) addReplica(i, k int) {
	if !l.shards[k].isCatalog {
		l.nodes[i].shards = append(l.nodes[i].shards, k)
	}
}

// addStep plans a move of shard k and applies it to the layout. If from is -1, the step only adds a
// replica. If to is -1, it only removes one.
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

// targetReplicas returns the desired replica count of a shard that now has n replicas. Normally
// that is the replication factor. With too few nodes, it is the node count rounded down to an odd
// number, because an even number of replicas adds no fault tolerance. A shortage of nodes never
// causes existing replicas to be removed.
func (l *layout) targetReplicas(n int) int {
	target := l.replication
	if target > l.eligibleNodes {
		target = l.eligibleNodes - (l.eligibleNodes+1)%2
	}
	return max(target, min(n, l.replication))
}

// countInZone counts the replicas of p in a zone, excluding the one on the node whose index is skip.
func (l *layout) countInZone(p *placement, zone, skip int) int {
	n := 0
	for _, i := range p.nodes {
		if i != skip && l.nodes[i].zone == zone {
			n++
		}
	}
	return n
}

// isLeader reports whether node i leads the shard that p describes. If the leader is unknown, the
// first replica is assumed to lead.
func (l *layout) isLeader(p *placement, i int) bool {
	if leader, known := l.status.Leaders[p.shard.ID]; known {
		return leader == l.nodes[i].node.ID
	}
	return len(p.nodes) > 0 && p.nodes[0] == i
}

// setBands sets each eligible node's target range of replica counts, based on its zone's share of replicas.
func (l *layout) setBands() {
	total := 0
	shards := 0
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

// share is a number of replicas to divide among a number of nodes.
type share struct{ replicas, nodes int }

// shares divides replicas among zones in proportion to their node counts. If that gives a zone more
// replicas than it may hold, the excess is divided among the other zones.
func (l *layout) shares(total, shards int) []share {
	shares := make([]share, len(l.zones))
	eligible := l.eligibleNodes
	for full := true; full; {
		full = false
		for i, z := range l.zones {
			capacity := shards * min(l.maxPerZone, z.nodes)
			if shares[i].nodes == 0 && total*z.nodes > capacity*eligible {
				shares[i] = share{capacity, z.nodes}
				total -= capacity
				eligible -= z.nodes
				full = true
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

// band returns the range of per-node counts that is considered balanced when n nodes share the given total.
func band(total, n int) (lo, hi int) {
	divideUp := func(a, b int) int { return (a + b - 1) / b }
	lo = min(total/n, divideUp(total*(100-balancePercent), n*100))
	hi = max(divideUp(total, n), total*(100+balancePercent)/(n*100))
	return lo, hi
}

// pickTarget returns the best node for another replica of shard k, or -1. It ignores the existing
// replica on the node whose index is skip. If strict is false, it may as a last resort choose a
// zone that already has maxPerZone replicas of the shard.
func (l *layout) pickTarget(k, skip int, strict bool) int {
	p := &l.shards[k]
	best := -1
	bestRank := [3]int{}
	bestMix := uint64(0)
	for i := range l.nodes {
		c := &l.nodes[i]
		if !c.available || slices.Contains(p.nodes, i) {
			continue
		}
		legal := l.countInZone(p, c.zone, skip) < l.maxPerZone
		if strict && !legal {
			continue
		}

		rank := [3]int{0, 0, len(c.shards) - c.lo} // Lower is better.
		if !legal {
			rank[0] = 1
		}
		if !slices.Contains(l.status.Promotable[p.shard.ID], c.node.ID) {
			rank[1] = 1
		}

		mixed := mix(uint64(p.shard.ID)<<32 | uint64(i))
		if best < 0 || cmp.Or(slices.Compare(rank[:], bestRank[:]), cmp.Compare(mixed, bestMix)) < 0 {
			best = i
			bestRank = rank
			bestMix = mixed
		}
	}

	return best
}

// mix is the SplitMix64 finalizer. The planner uses it to break ties between nodes differently for
// each shard, so that each node has shards in common with many others. If a node fails, all of
// those nodes share the work of rebuilding its replicas.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
