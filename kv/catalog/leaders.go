package catalog

// PreferredLeaders returns the node that should lead each shard. It starts from the current leaders
// and evens out the number of leaders per node with few transfers. Only active, reachable nodes are
// chosen, and shards with no replica on such a node are omitted. The result is deterministic.
//
// A node that is low on disk space is chosen only if the shard's quorum depends on such a node. As
// the leader, the node can reject writes. As a follower, it would keep replicating until its disk
// was full, and the shard would lose its quorum.
func PreferredLeaders(m *Map, status ClusterStatus) map[uint32]string {
	b := newLeaderBalancer(m, status)
	b.balance()
	chosen := make(map[uint32]string, len(b.shards))
	for _, s := range b.shards {
		chosen[s.shard] = b.nodes[s.leader].id
	}
	return chosen
}

// leaderBalancer evens out the number of leaders per node. Leadership can move only between
// replicas of one shard, so it searches for chains of transfers from overloaded to underloaded
// nodes.
type leaderBalancer struct {
	nodes  []candidate
	shards []leadership
	lo     int // lo and hi bound the leaders per node
	hi     int
}

type candidate struct {
	id          string
	shards      []int // shards that it could lead
	leaderCount int
}

type leadership struct {
	shard      uint32
	candidates []int // node indexes
	leader     int   // node index
}

func newLeaderBalancer(m *Map, status ClusterStatus) *leaderBalancer {
	b := &leaderBalancer{}
	index := make(map[string]int)
	for i := range m.Nodes {
		if n := &m.Nodes[i]; n.Storage && n.State == Active && status.isReachable(n.ID) {
			index[n.ID] = len(b.nodes)
			b.nodes = append(b.nodes, candidate{id: n.ID})
		}
	}
	for i := range m.Shards {
		b.add(&m.Shards[i], index, status)
	}
	eligible := 0
	for _, n := range b.nodes {
		if len(n.shards) > 0 || !status.LowDisk[n.id] {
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
	low, others := 0, 0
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
	t := leadership{shard: s.ID, leader: -1}
	low := needsLowDisk(s, status)
	for _, r := range s.Replicas {
		// A replica that is being moved off its node may lead only if the shard has no other replica.
		leaves := s.Moving != nil && s.Moving.From == r.Node && len(s.Replicas) > 1
		if i, ok := index[r.Node]; ok && !leaves && status.LowDisk[r.Node] == low {
			t.candidates = append(t.candidates, i)
			if t.leader < 0 || status.Leaders[s.ID] == r.Node {
				t.leader = i
			}
		}
	}
	if t.leader < 0 {
		return
	}
	for _, i := range t.candidates {
		b.nodes[i].shards = append(b.nodes[i].shards, len(b.shards))
	}
	b.nodes[t.leader].leaderCount++
	b.shards = append(b.shards, t)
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
		at, found := queue[0], -1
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
