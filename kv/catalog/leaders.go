package catalog

// PreferredLeaders returns the node that should lead each shard, so that every node
// leads about as many (within the tolerance for copies): the present leader, or the
// first copy where none is known, with as few changes as that takes. A node that is
// dead, does not answer or is being drained should lead nothing; a shard with copies
// on such nodes only is left out.
//
// A node that is low on disk space leads a shard only if the shard has no quorum without such
// nodes. One of them then must lead it and reject writes: under another leader they would keep
// replicating until their disks are full, and the shard would lose its quorum.
//
// It depends on its arguments alone; who transfers leadership compares the result
// with the present leaders.
func PreferredLeaders(m *Map, status ClusterStatus) map[uint32]string {
	b := newLeaderBalancer(m, status)
	b.balance()
	chosen := make(map[uint32]string, len(b.shards))
	for _, s := range b.shards {
		chosen[s.shard] = b.nodes[s.leader].id
	}
	return chosen
}

// leaderBalancer spreads leaders over nodes. A leader that moves makes its node one lighter
// and another heavier; a chain of such moves, each within the copies of one shard,
// goes from a node that leads too many to one that can take more.
type leaderBalancer struct {
	nodes  []candidate
	shards []leadership
	lo     int // a node should lead at least and at most
	hi     int
}

type candidate struct {
	id          string
	shards      []int // shards that it could lead
	leaderCount int   // how many it does
}

type leadership struct {
	shard      uint32
	candidates []int // nodes
	leader     int   // node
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
		// The copy that is about to go is the last choice, and no choice if there is another.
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

// balance brings every node within the band, as far as the copies allow.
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

// transfer is how a search came to a node: by handing over a seat, from or to the node
// before.
type transfer struct{ prev, shard int }

// shed hands one leadership of node i on to the nearest node that leads less than
// it may at most, if there is one: to one that leads too few, where one is as near.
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

// acquire hands one leadership to node i from the nearest node that leads more than it
// must at least, if there is one.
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

// search goes breadth first from node i to the first node that is wanted; -1 where
// there is none.
func (b *leaderBalancer) search(i int, next func(n int, visit func(node, shard int)), wanted func(n int) bool) (map[int]transfer, int) {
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
