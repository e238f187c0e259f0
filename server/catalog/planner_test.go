package catalog

import (
	"fmt"
	"math"
	"math/rand"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

// randomPlacement places replicas at random, ignoring balance and zones.
func randomPlacement(rng *rand.Rand, nodes []Node, shards, replication int) *Map {
	m := Map{ClusterID: "random", Replication: replication, Nodes: nodes}
	some := func() (rs []Replica) {
		skew := rng.Intn(3) // 0 is uniform; higher values favor the first nodes
		for len(rs) < min(replication, len(nodes)) {
			i := rng.Intn(len(nodes))
			for range skew {
				i = min(i, rng.Intn(len(nodes)))
			}
			if !slices.ContainsFunc(rs, func(r Replica) bool { return r.Node == nodes[i].ID }) {
				rs = append(rs, Replica{Node: nodes[i].ID})
			}
		}
		return rs
	}
	for i := range shards {
		s := Shard{ID: uint32(i), Replicas: some()}
		s.First, s.Last = SlotRange(i, shards)
		m.Shards = append(m.Shards, s)
	}
	m.Catalog.Replicas = some()
	out, err := InitialMap(m)
	if err != nil {
		panic("bug: " + err.Error())
	}
	return out
}

func randomSimulation(t *testing.T, seed int64, zones int) *simulation {
	rng := rand.New(rand.NewSource(seed))
	replication := 1 + rng.Intn(5)
	n := replication + rng.Intn(20)
	nodes := makeNodes(n, func(int) string { return fmt.Sprint("z", rng.Intn(zones)) })
	s := newSimulation(t, nodes, 1, 1)
	s.rng = rng
	s.w = newState(*randomPlacement(rng, nodes, 1+rng.Intn(200), replication))
	s.limits = Limits{PerNode: 1 + rng.Intn(20), Total: rng.Intn(3) * 20}
	s.electLeaders()
	return s
}

// Without zones, balancing any layout takes the minimum number of moves.
func TestBalancingTakesTheFewestMoves(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	moved := 0
	for seed := range int64(300) {
		s := randomSimulation(t, seed, 1)
		before := s.counts()
		lo, hi := band(len(s.w.m.Shards)*s.w.m.Replication, len(before))
		optimal := minMoves(before, 0, lo, hi)
		steps := planRebalance(&s.w.m, s.status).Steps
		if len(steps) != optimal {
			t.Errorf("seed %d: %d moves, %d are enough", seed, len(steps), optimal)
		}
		if moves := s.converge(); moves != optimal {
			t.Errorf("seed %d: %d moves were made, %d are enough", seed, moves, optimal)
		}
		if f := statsOf(s.counts()); !f.balanced() {
			t.Errorf("seed %d: %v", seed, f)
		}
		moved += optimal
	}
	if moved < 1000 {
		t.Errorf("the scenarios needed only %d moves, want at least 1000", moved)
	}
}

// zoneLimits computes the eligible nodes per zone and the per-zone replica limit independently of
// the planner.
func zoneLimits(s *simulation) (eligible map[string]int, maxPerZone int) {
	eligible = map[string]int{}
	total := 0
	for _, n := range s.w.m.Nodes {
		if n.State == Active && n.Storage && !s.status.Dead[n.ID] {
			eligible[n.Zone]++
			total++
		}
	}
	for maxPerZone = 1; ; maxPerZone++ {
		capacity := 0
		for _, n := range eligible {
			capacity += min(n, maxPerZone)
		}
		if capacity >= min(total, s.w.m.Replication) {
			return eligible, maxPerZone
		}
	}
}

func TestRandomClustersWithZonesConverge(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	reasons, off := map[Reason]int{}, 0
	// With these seeds, a node can be filled only through an intermediate node.
	seeds := []int64{566, 623, 778, 959, 1385, 1475}
	for seed := range int64(90) {
		seeds = append(seeds, seed)
	}
	for _, seed := range seeds {
		s := randomSimulation(t, seed, 1+int(seed%4))
		for range 3 {
			s.disturb()
			s.converge()
			for r, n := range s.moves {
				reasons[r] += n
			}
			s.electLeaders()
			s.checkPlacement(seed)
			off += s.offBand()
		}
		if seed%10 == 0 {
			reasons[ReasonRegion] += s.switchRegion(seed)
		}
	}
	if off > 2 {
		t.Errorf("%d nodes ended one replica outside of their band", off)
	}
	for r := ReasonDeadNode; r <= ReasonBalance; r++ {
		if reasons[r] < 50 {
			t.Errorf("got %d moves with reason %q, want at least 50", reasons[r], r)
		}
	}
	t.Logf("moves: %v", reasons)
}

// disturb randomly adds, drains, kills or revives nodes, or changes the replication factor. It
// preserves the quorum of every shard and leaves enough nodes for all replicas.
func (s *simulation) disturb() {
	eligible := len(s.counts())
	switch s.rng.Intn(5) {
	case 0:
		for range 1 + s.rng.Intn(3) {
			n := makeNodes(1, oneZone)[0]
			n.ID, n.Zone = fmt.Sprintf("x%d", len(s.w.m.Nodes)), fmt.Sprint("z", s.rng.Intn(4))
			s.add(n)
		}
	case 1, 2:
		for range 1 + s.rng.Intn(2) {
			n := s.w.m.Nodes[s.rng.Intn(len(s.w.m.Nodes))]
			if s.status.Dead[n.ID] || n.State != Active || eligible <= s.w.m.Replication {
				continue
			}
			eligible--
			s.edit(NewSetNodeState(n.ID, Draining))
		}
	case 3:
		n := s.w.m.Nodes[s.rng.Intn(len(s.w.m.Nodes))]
		if n.State == Active && eligible > s.w.m.Replication && s.w.m.Replication > 2 {
			s.status.Dead[n.ID] = true
			for id, leader := range s.status.Leaders {
				if leader == n.ID {
					delete(s.status.Leaders, id)
				}
			}
		}
	case 4:
		s.edit(&catalogv1.SetReplication{Replicas: int64(1 + s.rng.Intn(min(MaxReplication, eligible)))})
	}
}

// switchRegion adds a standby region, and makes it the primary one. It returns the number of moves between them.
func (s *simulation) switchRegion(seed int64) int {
	s.t.Helper()
	for _, n := range slices.Clone(s.w.m.Nodes) {
		n.Region = "east"
		s.edit(NewRegisterNode(n))
	}
	for _, n := range makeNodes(MaxReplication, zonesOf(3)) {
		n.ID = "w" + n.ID
		n.Region = "west"
		s.edit(NewRegisterNode(n))
	}
	if moves := s.converge(); moves > 0 {
		s.t.Errorf("seed %d: adding a standby caused %d moves", seed, moves)
	}

	s.edit(&catalogv1.SetPrimaryRegion{Region: "west"})
	s.converge()
	for _, sh := range s.w.m.Groups() {
		inEast := slices.ContainsFunc(sh.Replicas, func(r Replica) bool { return !strings.HasPrefix(r.Node, "w") })
		if inEast || len(sh.Replicas) != s.w.m.Replication || len(sh.ReadReplicas) != s.w.m.Replication {
			s.t.Errorf("seed %d: got %+v after the switch", seed, sh)
		}
	}
	return s.moves[ReasonRegion]
}

// checkPlacement checks a converged cluster against its zone limits.
func (s *simulation) checkPlacement(seed int64) {
	s.t.Helper()
	eligible, maxPerZone := zoneLimits(s)
	for _, sh := range append(slices.Clone(s.w.m.Shards), s.w.m.Catalog) {
		here := map[string]int{}
		for _, r := range sh.Replicas {
			n := s.w.m.Node(r.Node)
			here[n.Zone]++
			if n.State != Active || s.status.Dead[n.ID] {
				s.t.Errorf("seed %d: shard %d still has a replica on %s", seed, sh.ID, n.ID)
			}
			if here[n.Zone] > maxPerZone {
				s.t.Errorf("seed %d: shard %d has %d replicas in zone %s, at most %d are needed",
					seed, sh.ID, here[n.Zone], n.Zone, maxPerZone)
			}
		}
		if len(sh.Replicas) != s.w.m.Replication {
			s.t.Errorf("seed %d: shard %d has %d replicas of %d", seed, sh.ID, len(sh.Replicas), s.w.m.Replication)
		}
	}
	s.mustShareFairly(seed, eligible, maxPerZone)
	if l := s.leaders(); s.status.Leaders != nil && len(eligible) == 1 && !l.balanced() {
		s.t.Errorf("seed %d: leaders %v", seed, l)
	}
}

// mustShareFairly checks that replica counts are within the tolerance inside each zone, and between zones
// unless the emptier zone is at capacity. Each node must be within one replica of its target range.
func (s *simulation) mustShareFairly(seed int64, eligible map[string]int, maxPerZone int) {
	s.t.Helper()
	zones := s.byZone()
	for _, p := range newLayout(&s.w.m, s.status).nodes {
		if p.eligible && (len(p.shards) < p.lo-1 || len(p.shards) > p.hi+1) {
			s.t.Errorf("seed %d: node %s in zone %s has %d replicas, want %d to %d",
				seed, p.node.ID, p.node.Zone, len(p.shards), p.lo, p.hi)
		}
	}
	for a, counts := range zones {
		f := statsOf(counts)
		if float64(f.max-f.min) > max(2, 0.1*f.mean+1) {
			s.t.Errorf("seed %d: zone %s: %v", seed, a, f)
		}
		for b, others := range zones {
			g := statsOf(others)
			capacity := float64(len(s.w.m.Shards)*min(maxPerZone, eligible[b])) / float64(eligible[b])
			full := float64(g.min) >= min(math.Floor(capacity), 0.95*capacity)
			if float64(f.max-g.min) > max(2, 0.1*f.mean+1) && !full {
				s.t.Errorf("seed %d: zone %s has %v, but zone %s has %v and spare capacity", seed, a, f, b, g)
			}
		}
	}
}

// offBand counts the nodes whose replica count is outside their target range.
func (s *simulation) offBand() (n int) {
	for _, p := range newLayout(&s.w.m, s.status).nodes {
		if p.eligible && (len(p.shards) < p.lo || len(p.shards) > p.hi) {
			n++
		}
	}
	return n
}

func TestPlansAreDeterministic(t *testing.T) {
	for seed := range int64(20) {
		s := randomSimulation(t, seed, 3)
		s.status.Dead[s.w.m.Nodes[0].ID] = true
		s.status.Unreachable[s.w.m.Nodes[len(s.w.m.Nodes)-1].ID] = true
		want, leaders := MakePlan(&s.w.m, s.status), PreferredLeaders(&s.w.m, s.status)
		startable := StartableSteps(&s.w.m, want, s.status, s.limits)
		for range 5 {
			if got := MakePlan(s.w.snapshot(), s.status); !reflect.DeepEqual(got, want) {
				t.Fatalf("seed %d: the plan differs between runs", seed)
			}
			if got := PreferredLeaders(s.w.snapshot(), s.status); !reflect.DeepEqual(got, leaders) {
				t.Fatalf("seed %d: the leaders differ between runs", seed)
			}
			if got := StartableSteps(&s.w.m, want, s.status, s.limits); !reflect.DeepEqual(got, startable) {
				t.Fatalf("seed %d: the startable steps differ between runs", seed)
			}
		}
	}
}

func TestLowDiskNodesLeadOnlyIfTheQuorumNeedsThem(t *testing.T) {
	m := cluster(t, 3, 12, 3)
	a, b, c := m.Nodes[0].ID, m.Nodes[1].ID, m.Nodes[2].ID
	for name, test := range map[string]struct {
		sit  ClusterStatus
		want []string
	}{
		"one low":                  {ClusterStatus{LowDisk: set(a)}, []string{b, c}},
		"two low":                  {ClusterStatus{LowDisk: set(a, b)}, []string{a, b}},
		"all low":                  {ClusterStatus{LowDisk: set(a, b, c)}, []string{a, b, c}},
		"one low, one unreachable": {ClusterStatus{LowDisk: set(a), Unreachable: set(b)}, []string{a}},
	} {
		test.sit.Leaders = PreferredLeaders(m, ClusterStatus{})
		load := map[string]int{}
		for _, node := range PreferredLeaders(m, test.sit) {
			load[node]++
		}
		total := 0
		for _, node := range test.want {
			total += load[node]
		}
		if total != len(m.Shards) || len(load) != len(test.want) {
			t.Errorf("%s: leaders %v, want them spread over %v", name, load, test.want)
		}
	}
}
