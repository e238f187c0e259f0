package catalog

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"
)

// PreferredLeaders returns the node that should lead each shard. The shards in status.ShareLeader that
// have the same replicas get the same leader, and count as one. PreferredLeaders starts from the current
// leaders and evens out the number of leaders per node with few transfers. Only active, reachable nodes of
// the primary region are chosen, and shards with no replica on such a node are omitted. The result is
// deterministic.
//
// A node that is low on disk space is chosen only if the shard's quorum depends on such a node. As
// the leader, the node can reject writes. As a follower, it would keep replicating until its disk
// was full, and the shard would lose its quorum. A node that is faulty or has a wrong clock is
// chosen only if there is no other candidate.
func PreferredLeaders(m *Map, status ClusterStatus) map[uint32]string {
	b := newLeaderBalancer(m, status)
	b.balance()
	chosen := make(map[uint32]string, len(b.shards))
	for _, s := range b.shards {
		for _, id := range s.ids {
			chosen[id] = b.nodes[s.leader].id
		}
	}
	return chosen
}

// leaderBalancer evens out the number of leaders per node. Leadership can move only between
// replicas of one shard, so it searches for chains of transfers from overloaded to underloaded
// nodes.
type leaderBalancer struct {
	nodes  []candidate
	shards []leadership
	shared map[string]int // index in shards, by list of candidates
	lo     int            // lo and hi bound the leaders per node
	hi     int
}

type candidate struct {
	id          string
	shards      []int // shards that it could lead
	leaderCount int
}

// leadership is a set of shards that get the same leader.
type leadership struct {
	ids        []uint32
	led        map[int]int // number of these shards that each node leads now
	candidates []int       // node indexes
	leader     int         // node index
}

func newLeaderBalancer(m *Map, status ClusterStatus) *leaderBalancer {
	b := &leaderBalancer{shared: map[string]int{}}
	index := make(map[string]int)
	for _, n := range m.ActiveStorageNodes(m.PrimaryRegion) {
		if status.isReachable(n.ID) {
			index[n.ID] = len(b.nodes)
			b.nodes = append(b.nodes, candidate{id: n.ID})
		}
	}

	for i := range m.Shards {
		b.add(&m.Shards[i], index, status)
	}
	for _, t := range b.shards {
		b.nodes[t.leader].leaderCount++
	}

	eligible := 0
	for _, n := range b.nodes {
		avoided := status.LowDisk[n.id] || status.Faulty[n.id] || status.WrongClock[n.id]
		if len(n.shards) > 0 || !avoided {
			eligible++
		}
	}
	if eligible > 0 {
		b.lo, b.hi = band(len(b.shards), eligible)
	}

	return b
}

// needsLowDisk reports whether the quorum of a shard depends on a node that is low on disk space.
func needsLowDisk(s *Shard, status ClusterStatus) bool {
	low := 0
	others := 0
	for _, r := range s.Replicas {
		switch {
		case !status.isReachable(r.Node):
		case status.LowDisk[r.Node]:
			low++
		default:
			others++
		}
	}
	return low > 0 && others <= len(s.Replicas)/2
}

func (b *leaderBalancer) add(s *Shard, index map[string]int, status ClusterStatus) {
	var candidates []int
	low := needsLowDisk(s, status)
	for _, r := range s.Replicas {
		// A replica that is being moved off its node may lead only if the shard has no other replica.
		leaves := s.Moving != nil && s.Moving.From == r.Node && len(s.Replicas) > 1
		if i, ok := index[r.Node]; ok && !leaves && status.LowDisk[r.Node] == low {
			candidates = append(candidates, i)
		}
	}
	if len(candidates) == 0 {
		return
	}

	for _, avoided := range []map[string]bool{status.Faulty, status.WrongClock} {
		isAvoided := func(i int) bool { return avoided[b.nodes[i].id] }
		if others := slices.DeleteFunc(slices.Clone(candidates), isAvoided); len(others) > 0 {
			candidates = others
		}
	}

	k := len(b.shards)
	if status.ShareLeader[s.ID] {
		key := fmt.Sprint(slices.Sorted(slices.Values(candidates)))
		if _, ok := b.shared[key]; !ok {
			b.shared[key] = k
		}
		k = b.shared[key]
	}

	if k == len(b.shards) {
		b.shards = append(b.shards, leadership{candidates: candidates, leader: candidates[0], led: map[int]int{}})
		for _, i := range candidates {
			b.nodes[i].shards = append(b.nodes[i].shards, k)
		}
	}

	// Start from the node that leads most of the set. Each transfer to it then confirms the choice.
	t := &b.shards[k]
	t.ids = append(t.ids, s.ID)
	if i, ok := index[status.Leaders[s.ID]]; ok && slices.Contains(candidates, i) {
		if t.led[i]++; t.led[i] > t.led[t.leader] {
			t.leader = i
		}
	}
}

// balance brings each node's leader count into [b.lo, b.hi], as far as the replica placement allows.
func (b *leaderBalancer) balance() {
	for i := range b.nodes {
		for b.nodes[i].leaderCount > b.hi && b.shed(i) {
		}
	}
	for i := range b.nodes {
		for b.nodes[i].leaderCount < b.lo && b.acquire(i) {
		}
	}
}

// transfer is one step in a chain of leadership transfers. It holds the previous node in the chain
// and the shard whose leader changes.
type transfer struct{ prev, shard int }

// shed makes node i lead one shard fewer, using the shortest chain of leadership transfers that
// ends at a node with spare capacity. It reports whether it found a chain.
func (b *leaderBalancer) shed(i int) bool {
	next := func(n int, visit func(node, shard int)) {
		for _, k := range b.nodes[n].shards {
			if b.shards[k].leader == n {
				for _, to := range b.shards[k].candidates {
					visit(to, k)
				}
			}
		}
	}

	path, end := b.search(i, next, func(n int) bool { return b.nodes[n].leaderCount < b.hi })
	if end < 0 {
		return false
	}

	for n := end; n != i; n = path[n].prev {
		b.shards[path[n].shard].leader = n
	}
	b.nodes[i].leaderCount--
	b.nodes[end].leaderCount++
	return true
}

// acquire makes node i lead one more shard, using the shortest chain of leadership transfers from a
// node that can give one up. It reports whether it found a chain.
func (b *leaderBalancer) acquire(i int) bool {
	next := func(n int, visit func(node, shard int)) {
		for _, k := range b.nodes[n].shards {
			if leader := b.shards[k].leader; leader != n {
				visit(leader, k)
			}
		}
	}
	path, end := b.search(i, next, func(n int) bool { return b.nodes[n].leaderCount > b.lo })
	if end < 0 {
		return false
	}
	for n := end; n != i; n = path[n].prev {
		b.shards[path[n].shard].leader = path[n].prev
	}
	b.nodes[end].leaderCount--
	b.nodes[i].leaderCount++
	return true
}

// search runs a breadth-first search from node i. It returns the step that led to each visited
// node, and the first node for which wanted returns true, or -1 if there is none.
func (b *leaderBalancer) search(
	i int, next func(n int, visit func(node, shard int)), wanted func(n int) bool,
) (map[int]transfer, int) {
	path := map[int]transfer{i: {prev: -1, shard: -1}}
	for queue := []int{i}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		found := -1
		next(at, func(node, shard int) {
			if _, visited := path[node]; visited || found >= 0 {
				return
			}
			path[node] = transfer{prev: at, shard: shard}
			queue = append(queue, node)
			if wanted(node) {
				found = node
			}
		})

		if found >= 0 {
			return path, found
		}
	}
	return nil, -1
}

const (
	// A node is saturated if less than this fraction of the CPU that it can get is idle.
	saturatedIdle = 0.1
	// Another node can relieve a saturated one if it has more idle CPU by this fraction of the same total.
	relievingIdle = 0.25
	// These are the times for which the load must call for spreading or gathering leaders without a break.
	spreadAfter = time.Minute
	gatherAfter = 10 * time.Minute
)

// CPU holds the cores that a node has used recently, and the further cores that it could have used. Both are 0
// if they are unknown.
type CPU struct{ Used, Idle float64 }

// LeaderPolicy decides which shards share a leader node. Sharing is the default, because the shards then share
// disk syncs and their deliveries stay in one process. A node's shards stop sharing if it is saturated while a
// node with other replicas of them is not. Nodes that compete for the same cores are saturated together,
// and so keep their leaders. The shards share a leader again once any of the nodes could do the work of all.
// A constant load therefore cannot move leaders back and forth. The zero value is ready for use.
type LeaderPolicy struct {
	spread map[string]bool      // nodes whose shards do not share a leader
	since  map[string]time.Time // when the load of a node began to call for a change of spread
}

// ShareLeader updates the policy and returns the value for ClusterStatus.ShareLeader.
func (p *LeaderPolicy) ShareLeader(
	m *Map, leaders map[uint32]string, cpu map[string]CPU, now time.Time,
) map[uint32]bool {
	needsRelief := map[string]bool{}
	needsOthers := map[string]bool{}
	for _, s := range m.Shards {
		used := 0.0
		leastIdle := math.Inf(1)
		mostIdle := 0.0
		for _, r := range s.Replicas {
			if c, ok := cpu[r.Node]; ok {
				used += c.Used
				leastIdle = min(leastIdle, c.Idle)
				mostIdle = max(mostIdle, c.Idle)
			}
		}

		leader := leaders[s.ID]
		if c := cpu[leader]; c.Idle < saturatedIdle*(c.Used+c.Idle) {
			needsRelief[leader] = needsRelief[leader] || mostIdle-c.Idle > relievingIdle*(c.Used+c.Idle)
		}
		for _, r := range s.Replicas {
			needsOthers[r.Node] = needsOthers[r.Node] || leastIdle < used
		}
	}

	spread := map[string]bool{}
	since := map[string]time.Time{}
	for _, n := range m.Nodes {
		change := needsRelief[n.ID]
		delay := spreadAfter
		if spread[n.ID] = p.spread[n.ID]; spread[n.ID] {
			change = !needsOthers[n.ID]
			delay = gatherAfter
		}

		if start := cmp.Or(p.since[n.ID], now); change && now.Sub(start) >= delay {
			spread[n.ID] = !spread[n.ID]
		} else if change {
			since[n.ID] = start
		}
	}
	p.spread = spread
	p.since = since

	shared := map[uint32]bool{}
	for _, s := range m.Shards {
		shared[s.ID] = !slices.ContainsFunc(s.Replicas, func(r Replica) bool { return spread[r.Node] })
	}
	return shared
}
